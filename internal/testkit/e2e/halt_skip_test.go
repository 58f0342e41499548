package e2e_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// expectCommand runs a command with the relay's configuration and checks its exit code and output.
func expectCommand(t *testing.T, r *e2e.Relay, code int, want string, args ...string) {
	t.Helper()
	out, err := r.Command(testContext(t), args...)
	if err != nil || out.Code != code || !strings.Contains(out.Stdout+out.Stderr, want) {
		t.Fatalf("%q: got %+v, %v; want exit code %d and %q", args, out, err, code, want)
	}
}

// printedSkip returns the arguments of the skip command at the end of a message.
func printedSkip(t *testing.T, message string) []string {
	t.Helper()
	i := strings.LastIndex(message, "outbox-relay skip ")
	if i < 0 {
		t.Fatalf("the halt prints no skip command: %s", message)
	}
	return strings.Fields(message[i:])[1:]
}

// awaitPrintedSkip waits for a halt and returns the arguments of its command.
func awaitPrintedSkip(t *testing.T, r *e2e.Relay, reason string) []string {
	t.Helper()
	var last status.Status
	waitStatus(t, r, "halted", func(st status.Status) bool {
		last = st
		return st.Halted != ""
	})
	if last.HaltReason != reason {
		t.Fatalf("want the reason %s: %s", reason, last.Halted)
	}
	return printedSkip(t, last.Halted)
}

func expectDeliveries(t *testing.T, s *e2e.Site, want map[string]int) {
	t.Helper()
	if got, _ := deliveries(t, s); !maps.Equal(got, want) {
		t.Errorf("deliveries by key are %v, want %v", got, want)
	}
}

func goodRow(key string) e2e.Row   { return e2e.Row{Kind: "order", Key: key} }
func poisonRow(key string) e2e.Row { return e2e.Row{Kind: "no topic!", Key: key} }

func TestSkipKeepsTheRestOfTheTransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ exactlyOnce, snapshot bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			k := sandbox.SharedKafka(t)
			dead := k.NewTopic(t, 1, nil)
			s := site(t, e2e.SiteOptions{ExactlyOnce: c.exactlyOnce, Config: "poison: {topic: " + dead + "}"})
			insert(t, s, goodRow("2"), poisonRow("3"), goodRow("4"), poisonRow("5"), goodRow("6"))
			if c.snapshot {
				s.First = "snapshot"
			}
			r := start(t, s, e2e.RelayOptions{})
			first := awaitPrintedSkip(t, r, "poison")
			expectCommand(t, r, 1, "halted", "resume")
			transaction, _, _ := strings.Cut(first[1], "#")
			expectCommand(t, r, 1, "not the halted position", "skip", transaction)
			expectCommand(t, r, 0, "discard only this row", first...)
			second := awaitPrintedSkip(t, r, "poison")
			expectCommand(t, r, 1, "not the halted position", first...)
			expectCommand(t, r, 0, "dead-letter topic", append(second, "--dead-letter")...)
			waitMarked(t, s, r)
			counter := fmt.Sprintf(`outbox_relay_skips_total{reason="poison",source=%q}`, s.Name)
			if n, err := r.Metric(testContext(t), counter); n != 2 {
				t.Errorf("%v skips are counted: %v", n, err)
			}
			stop(t, r)
			expectDeliveries(t, s, map[string]int{"2": 1, "4": 1, "6": 1, "marker": 1})
			keys := ""
			from := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{dead}}
			err := relaytest.Consume(testContext(t), from, func(m relaytest.Message) error {
				keys += string(m.Key)
				return nil
			})
			if err != nil || keys != "5" {
				t.Errorf("the dead letters have the keys %q: %v", keys, err)
			}
			if stored := checkpointOf(t, r); len(stored.Skips)+len(stored.Begun) > 0 {
				t.Errorf("the skips have not expired: %+v", stored)
			}
		})
	}
}

// The broker rejects the row after the pump has moved on. The skip must still be bound to it, and survive a kill.
func TestSkipOfARowThatTheBrokerRejects(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly-once=%t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			s := site(t, e2e.SiteOptions{ExactlyOnce: exactlyOnce})
			setLimit(t, sandbox.SharedKafka(t), s.Name+".order", topicLimit)
			large := strings.Replace(e2e.InsertStatement(goodRow("3")), "hand", noise[:2*topicLimit], 1)
			statements := []string{
				"BEGIN", e2e.InsertStatement(goodRow("2")), large, e2e.InsertStatement(goodRow("4")), "COMMIT",
			}
			if err := s.ExecMany(testContext(t), strings.Join(statements, ";")); err != nil {
				t.Fatal(err)
			}
			insert(t, s, goodRow("5"))
			r := start(t, s, e2e.RelayOptions{})
			skip := awaitPrintedSkip(t, r, "poison")
			// The pause keeps the skip from expiring. It takes effect even if the request times out.
			if _, _, err := r.Control(testContext(t), "/pause"); err != nil {
				t.Fatal(err)
			}
			expectCommand(t, r, 0, "skipped", skip...)
			r.Kill()
			r = start(t, s, e2e.RelayOptions{})
			waitStatus(t, r, "paused", func(st status.Status) bool { return st.Cause == status.CausePaused })
			if got := checkpointOf(t, r).Skips; len(got) != 1 || got[0].CommitMicros == 0 || len(got[0].ID) == 0 {
				t.Errorf("the stored skips are %+v", got)
			}
			if _, _, err := r.Control(testContext(t), "/resume"); err != nil {
				t.Fatal(err)
			}
			waitMarked(t, s, r)
			stop(t, r)
			got, _ := deliveries(t, s)
			for _, key := range []string{"2", "4", "5"} {
				if got[key] == 0 || exactlyOnce && got[key] > 1 || got["3"] > 0 {
					t.Fatalf("deliveries by key are %v", got)
				}
			}
		})
	}
}

func TestSkipAfterTheRelayExitedAtTheHalt(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"on_halt": {"--set", "on_halt=exit"}, "batch": {"--until-caught-up"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			exactlyOnce := name == "batch"
			s := site(t, e2e.SiteOptions{ExactlyOnce: exactlyOnce})
			insert(t, s, poisonRow("3"), goodRow("4"))
			r := start(t, s, e2e.RelayOptions{Args: args})
			if code, err := r.WaitExit(testContext(t)); code != 4 {
				t.Fatalf("exit code %d, want 4: %v", code, err)
			}
			skip := printedSkip(t, r.Log())
			expectCommand(t, r, 1, "not the halted position", "skip", skip[1]+"1", "--stopped")
			expectCommand(t, r, 0, "skipped", skip...)
			expectCommand(t, r, 1, "not halted", skip...)
			expectCommand(t, r, 0, "", "run", "--until-caught-up")
			// Under at-least-once, each of these stops may repeat a record that was not acknowledged in time.
			if got, _ := deliveries(t, s); len(got) != 1 || got["4"] == 0 || exactlyOnce && got["4"] > 1 {
				t.Errorf("deliveries by key are %v", got)
			}
		})
	}
}
