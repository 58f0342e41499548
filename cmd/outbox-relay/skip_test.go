package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// haltedRelay echoes the skip that reaches it.
type haltedRelay struct {
	httpd.Relay
	name, position string
}

// echoedSkip is the running relay of a haltedRelay.
type echoedSkip struct {
	httpd.Controls
	name string
}

func (r haltedRelay) Controls() (httpd.Controls, error) { return echoedSkip{name: r.name}, nil }

func (r haltedRelay) Status() status.Status {
	return status.Status{Name: r.name, Halt: &status.Halt{Position: r.position}}
}

func (r echoedSkip) Skip(_ context.Context, position string, how relay.SkipOptions) (string, error) {
	return fmt.Sprintln(r.name, position, how.DeadLetter), nil
}

func TestSkipReachesExactlyOneOfSeveralSources(t *testing.T) {
	t.Parallel()
	const shared = "snapshot:app.o:a&b%20#0" // shards have the same tables and keys
	server, err := httpd.Listen(httpd.Options{
		Address: "127.0.0.1:0", Name: "shop", Gatherer: prometheus.NewRegistry(), TokenDirs: []string{t.TempDir()},
		Relays: []httpd.Relay{
			haltedRelay{name: "shop-a", position: shared}, haltedRelay{name: "shop-b", position: shared},
			haltedRelay{name: "shop-c", position: "x:7#1"},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	go func() { _ = server.Serve() }() // ends with Close
	file := filepath.Join(t.TempDir(), "relay.yaml")
	text := fmt.Sprintf(`name: shop
source: {user: relay}
sources: [{name: a, address: "a:1"}, {name: b, address: "b:1"}, {name: c, address: "c:1"}]
kafka: {brokers: ["k:1"]}
tables: [{table: app.o}]
http: {address: %q}`, server.Addr())
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args, want string
		code       int
	}{
		{"x:7#1", "shop-c x:7#1 false", 0},
		{shared + " --source b --dead-letter", "shop-b " + shared + " true", 0},
		{shared, "2 sources are halted", 1},
		{"x:8#1", "0 sources are halted", 1},
		{"x:7#1 --source d", "shop-a, shop-b, shop-c", 64},
		{"", "takes one argument", 64},
	} {
		var out strings.Builder
		code, err := execute(append([]string{"skip", "--config", file}, strings.Fields(c.args)...), &out, &out)
		if got := fmt.Sprint(out.String(), err); code != c.code || !strings.Contains(got, c.want) {
			t.Errorf("skip %s: exit code %d, %q; want %d, %q", c.args, code, got, c.code, c.want)
		}
	}
}
