package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var stores = []string{config.StoreFile, config.StoreMySQL, config.StoreKafka}

// formatVersion matches the version in a checkpoint's envelope.
var formatVersion = regexp.MustCompile(`(?m)^  "version": \d+,$`)

// A release creates each store. A checkpoint opens whole if it encodes to the same bytes again, apart from its version.
func TestCheckpointVersions(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/checkpoint-v*.json")
	if err != nil || len(files) < 22 {
		t.Fatalf("found %d checkpoints: %v", len(files), err)
	}
	s := newSite(t)
	for _, kind := range stores {
		cfg, err := config.Load(config.Options{
			File: filepath.Join(s.dir, "outbox-relay.yaml"),
			Sets: []string{"name=orders", "checkpoint.store=" + kind, "checkpoint.path=" + s.dir + "/outbox-relay.checkpoint"},
		})
		must(t, err)
		for _, released := range releases {
			run(t, s.dir, released.binary, "run", "--until-caught-up", "--set=name=orders", "--set=checkpoint.store="+kind)
		}
		for _, file := range files {
			stored, err := os.ReadFile(file)
			must(t, err)
			switch kind {
			case config.StoreFile:
				must(t, os.WriteFile(cfg.Checkpoint.Path, stored, 0o600))
			case config.StoreMySQL:
				s.sql(fmt.Sprintf("UPDATE outbox_relay.checkpoints SET checkpoint = X'%x' WHERE name = 'orders'", stored))
			case config.StoreKafka:
				produce(t, cfg.Checkpoint.Topic, relaytest.Message{Key: []byte("orders"), Value: stored})
			}
			store, err := setup.OpenStore(cfg, slog.New(slog.DiscardHandler))
			must(t, err)
			c, err := store.Load(t.Context())
			must(t, err)
			must(t, store.Close())
			want := formatVersion.ReplaceAll(stored, fmt.Appendf(nil, `  "version": %d,`, checkpoint.Version))
			if again, err := checkpoint.Marshal(c); err != nil || !bytes.Equal(again, want) {
				t.Errorf("%s in store %s: %v, opened as\n%s", file, kind, err, again)
			}
		}
	}
}

func TestUpgrade(t *testing.T) {
	for _, released := range releases {
		t.Run(released.name, func(t *testing.T) { testTakeOver(t, released, current) })
	}
}

func TestRollback(t *testing.T) {
	need(t, latest)
	testTakeOver(t, current, latest)
}

// testTakeOver lets one build continue from the checkpoint of another, without losing or repeating a row. It runs
// alone, because ad8ce14 can halt when another test alters a table.
func testTakeOver(t *testing.T, from, to *build) {
	settings := map[string][]string{
		"exactly-once": {"--set=checkpoint.store=kafka", "--set=kafka.delivery=exactly-once"},
	}
	for _, kind := range stores {
		settings[kind] = []string{"--set=checkpoint.store=" + kind}
	}
	for name, sets := range settings {
		// The table changes meanwhile, so the second row can be decoded only with the columns that were stored.
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			catchUp := append([]string{"run", "--until-caught-up"}, sets...)
			run(t, s.dir, from.binary, catchUp...)
			s.insert(`('a', 'Placed', '1')`)
			run(t, s.dir, from.binary, catchUp...)
			s.insert(`('b', 'Placed', '2')`)
			s.sql("ALTER TABLE outbox MODIFY event_type VARCHAR(64) AFTER id")
			s.insert(`('c', 'Placed', '3')`)
			s.sql("ALTER TABLE outbox ADD note TEXT FIRST")
			run(t, s.dir, to.binary, catchUp...)
			s.wantRecords("a=1 b=2 c=3")
		})
	}
	if from == first {
		return
	}
	for _, mode := range []string{"binlog", "poll"} {
		t.Run("marking in "+mode+" mode", func(t *testing.T) {
			s := newMarkingSite(t, mode)
			run(t, s.dir, from.binary, "run", "--until-caught-up")
			for i, b := range []*build{from, to} {
				s.insert(fmt.Sprintf(`('a', 'Placed', '%d')`, i+1))
				_, stop := s.start(b)
				s.awaitMarked()
				stop()
			}
			s.wantRecords("a=1 a=2")
		})
	}
}

// Each release redrives one dead letter. The current build continues after them.
func TestDeadLetters(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/dead-letters.json")
	must(t, err)
	var letters []relaytest.Message
	must(t, json.Unmarshal(text, &letters))
	must(t, sandbox.SharedKafka(t).CreateTopic(t.Context(), "invoices", 1, 0, nil))
	s := newSite(t)
	command := func(b *build, args string) string {
		return run(t, s.dir, b.binary, strings.Fields("dead-letter --set=name=billing "+args)...)
	}
	var sent []relaytest.Message
	for i, b := range slices.Concat(releases, []*build{current}) {
		sent = append(sent, letters[i%2])
		produce(t, s.dead, sent[i])
		command(b, "redrive")
	}
	got := consume(t, "invoices")
	if len(got) != len(sent) {
		t.Fatalf("%d records were redriven, want %d", len(got), len(sent))
	}
	for i, m := range got {
		own := slices.DeleteFunc(slices.Clone(sent[i].Headers), func(h relaytest.Header) bool {
			return strings.HasPrefix(h.Key, "dead-letter-")
		})
		want := fmt.Sprintf("%q %q %q", sent[i].Key, sent[i].Value, own)
		if got := fmt.Sprintf("%q %q %q", m.Key, m.Value, m.Headers); got != want {
			t.Errorf("redriven as %s, want %s", got, want)
		}
	}
	produce(t, s.dead, letters[2])
	wantKept(t, releases, 40, func(b *build, facts surface) {
		for i, line := range strings.Split(strings.TrimSpace(command(b, "list --all --json")), "\n") {
			var tree any
			must(t, json.Unmarshal([]byte(line), &tree))
			leaves("", tree, func(path string, value any) { facts.add("dead letter", i, path, value) })
		}
	})
}

func produce(t *testing.T, topic string, m relaytest.Message) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(sandbox.SharedKafka(t).Addrs()...))
	must(t, err)
	defer client.Close()
	record := &kgo.Record{Topic: topic, Key: m.Key, Value: m.Value}
	for _, h := range m.Headers {
		record.Headers = append(record.Headers, kgo.RecordHeader(h))
	}
	must(t, client.ProduceSync(t.Context(), record).FirstErr())
}
