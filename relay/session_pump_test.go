package relay_test

import (
	"testing"
	"time"

	"outbox-relay/internal/poison"
)

func bothDeliveries(t *testing.T, name string, f func(t *testing.T, g *rig, exactlyOnce bool)) {
	t.Helper()
	for delivery, exactlyOnce := range map[string]bool{"at-least-once": false, "exactly-once": true} {
		t.Run(name+"/"+delivery, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) { f(t, g, exactlyOnce) })
		})
	}
}

func wantPublished(t *testing.T, b *broker, want string) {
	t.Helper()
	after(2 * interval)
	if got := b.String(); got != want {
		t.Errorf("published %q, want %q", got, want)
	}
}

func TestPumpPublishesRowsInOrderUnderEachPolicyAndThenReadsTheBinlog(t *testing.T) {
	for want, action := range map[string]poison.Action{
		"a b c d": poison.Skip,
		"a dead:null-key b dead:too-large c dead:rejected d": poison.DeadLetter,
	} {
		bothDeliveries(t, want, func(t *testing.T, g *rig, exactlyOnce bool) {
			_, b := withRows(g, exactlyOnce, "a", nullKey, "b", tooLarge, "c", rejected, "d")
			g.options.Poison.Default = poison.Policy{Action: action, Topic: "dead"}
			g.start()
			g.source.foreign(t, 11, true)
			wantPublished(t, b, want)
			g.wantStored(uuid + ":1-11")
			if x := g.place.checkpoint().Snapshot; x != nil {
				t.Errorf("the finished snapshot is still stored: %+v", x)
			}
			g.mustStop()
		})
	}
}

func TestPumpStopsReadingAndSavesNothingWithoutAcknowledgements(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		_, b := withRows(g, false, "a", "b", "c", "d", "e", "f", "g")
		b.silent, g.options.MaxInFlight = true, 2
		g.start()
		after(time.Minute)
		if n := g.relay.Status().Sink.InFlightTransactions; n != 2 {
			t.Errorf("%d batches are in flight, want 2", n)
		}
		g.mustStop()
		b.silent = false
		g.start()
		wantPublished(t, b, "a b c d e f g")
		g.mustStop()
	})
}

func TestACommitInTheMiddleOfABatchStoresItsRows(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		rows, b := withRows(g, true, "a", "b", "c", "d", slow, "e")
		g.start()
		wantPublished(t, b, "a b c d")
		if x := g.place.checkpoint().Snapshot; !x.Reading() || x.Rows() != 4 || string(x.Tables[0].After) != `["4"]` {
			t.Errorf("the checkpoint has %+v", x)
		}
		close(rows.release)
		wantPublished(t, b, "a b c d slow e")
		g.mustStop()
	})
}
