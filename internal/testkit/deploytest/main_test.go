package deploytest

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

const (
	repository = "../../.."
	deploy     = repository + "/deploy/"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func absolute(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	must(t, err)
	return path
}

// replace applies pairs of old and new text. Each must match, so that no example address is left in use.
func replace(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		contains(t, text, pairs[i])
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("no %q in:\n%s", part, text)
		}
	}
}

// output runs a command that must succeed.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// body reads a response. A status other than 2xx is an error.
func body(response *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode/100 != 2 {
		return nil, fmt.Errorf("%s: %s: %s", response.Request.URL, response.Status, text)
	}
	return text, err
}

func responds(url string) func(context.Context) error {
	return func(context.Context) error {
		_, err := body(http.Get(url))
		return err
	}
}

func relayBinary(t *testing.T) string {
	t.Helper()
	path, err := sandbox.Relay(t.Context(), sandbox.Build{})
	sandbox.Require(t, err)
	return path
}

// runRelay starts a relay in an empty folder, waits until it is ready, and returns its HTTP address.
func runRelay(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	addr := sandbox.ReserveAddr(t)
	cmd.Dir, cmd.Env = t.TempDir(), append(cmd.Env, "OUTBOX_RELAY__HTTP__ADDRESS="+addr)
	sandbox.RunServer(t, cmd, responds("http://"+addr+"/readyz"))
	return addr
}

// outbox is a table of the same name on one or more servers, and its topic.
type outbox struct {
	name, table, topic string
	servers            []*sandbox.MySQL
	kafka              *sandbox.Kafka
}

func newOutbox(t *testing.T, moreServers ...*sandbox.MySQL) outbox {
	t.Helper()
	return newOutboxOn(t, sandbox.SharedKafka(t), moreServers...)
}

func newOutboxOn(t *testing.T, kafka *sandbox.Kafka, moreServers ...*sandbox.MySQL) outbox {
	t.Helper()
	name := fmt.Sprintf("shop%08x", rand.Uint32())
	o := outbox{
		name: name, table: name + ".outbox_events", topic: "outbox.event." + name,
		servers: append(moreServers, sandbox.SharedMySQL(t)), kafka: kafka,
	}
	for _, m := range o.servers {
		must(t, m.Exec(t.Context(), "CREATE DATABASE "+name, "CREATE TABLE "+o.table+
			" (id SERIAL PRIMARY KEY, aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, payload JSON,"+
			" headers JSON INVISIBLE)")) // the examples read it, and the tests' INSERTs leave it out
	}
	must(t, o.kafka.CreateTopic(t.Context(), o.topic, 1, 0, nil))
	return o
}

// config writes the configuration of a relay that reads the first server, and returns its path.
func (o outbox) config(t *testing.T) string {
	t.Helper()
	return write(t, t.TempDir()+"/relay.yaml", fmt.Sprintf(`name: %s
source: {address: %q, user: relay, password: relay, start: latest}
tables: [{table: %s}]
kafka: {brokers: [%q]}
`, o.name, o.servers[0].Addr(), o.table, o.kafka.Addrs()[0]))
}

// expectRelayed inserts a row on each server and waits until it is in Kafka.
func (o outbox) expectRelayed(t *testing.T) {
	t.Helper()
	for _, m := range o.servers {
		key, found := fmt.Sprint(rand.Uint64()), false
		must(t, m.Exec(t.Context(),
			fmt.Sprintf(`INSERT INTO %s VALUES (NULL, '%s', '%s', 'Placed', '{"total": 99}')`, o.table, o.name, key)))
		sandbox.Eventually(t, "the row of "+m.Addr(), func() bool {
			from := relaytest.ConsumeOptions{Brokers: o.kafka.Addrs(), Topics: []string{o.topic}}
			must(t, relaytest.Consume(t.Context(), from, func(r relaytest.Message) error {
				found = found || string(r.Key) == key && string(r.Value) == `{"total": 99}`
				return nil
			}))
			return found
		})
	}
}
