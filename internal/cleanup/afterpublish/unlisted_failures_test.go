package afterpublish

import (
	"fmt"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
)

// Every third transaction fails under a skip, while the position stays at the first.
func TestEvidentFailuresDoNotOverflow(t *testing.T) {
	explaining := func(fingerprint string) *Options {
		o := options()
		o.Fingerprint = fingerprint
		o.Evident = func(skips []checkpoint.TopicSkip) FailureClassifier {
			return func(tx *binlog.Transaction, _ *binlog.Row) (string, error) {
				if len(skips) == 1 && skips[0].Through.Contains(tx.GTID) && tx.GTID.Number%3 == 0 {
					return "found", nil
				}
				return "", nil
			}
		}
		return o
	}
	skips := []checkpoint.TopicSkip{{Topic: "t", Through: set("1-300000")}}
	m := must(New(explaining("ours"), &checkpoint.Checkpoint{GTIDSet: set("1"), TopicSkips: skips}))
	for n := 1; n <= 2*maxFailures; n++ {
		m.RecordReproducibleFailure(fmt.Sprintf("%s%d#0", server, 3*n), "listed", "listed")
	}
	m.RecordFailure(server+"299999#0", "listed", "listed")
	during, after := save(m, set("1")), save(m, set("1-300000"))
	if size := len(during.Marking); size > 256<<10 {
		t.Errorf("the ledger has %d bytes", size)
	}
	repeated := *during
	during.Stalled, during.TopicSkips = &checkpoint.Stalled{Through: set("1-300000")}, skips

	const all = "[listed published found published listed]"
	for name, c := range map[string]struct {
		stored      *checkpoint.Checkpoint
		fingerprint string
		want        string
	}{
		"during the stall":  {during, "ours", all},
		"after the stall":   {after, "ours", all},
		"under other rules": {after, "theirs", "[listed published untouched untouched listed]"},
		"all is repeated":   {&repeated, "theirs", "[published published published published published]"},
	} {
		m := must(New(explaining(c.fingerprint), c.stored))
		save(m, set("1-300000"))
		f := follower{followerCursor: &followerCursor{segment: m.progress.openSegment()}, m: m}
		var got []string
		for _, position := range []string{"3#0", "4#0", "299997#0", "299998#0", "299999#0"} {
			id, _, _ := poison.ParsePosition(server + position)
			switch failure, due, _ := f.rowOutcome(&binlog.Transaction{GTID: id}); {
			case !due:
				got = append(got, "untouched")
			case failure == "":
				got = append(got, "published")
			default:
				got = append(got, failure)
			}
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}
