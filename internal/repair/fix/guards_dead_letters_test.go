package fix

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

func TestWhenARecordIdentifiesTheRowOfADeadLetter(t *testing.T) {
	for name, c := range map[string]struct {
		key, idempotencyKey string // of the dead letter
		rows                int    // with its id
		want                rowMatch
	}{
		"an equal record":  {"k", "", 1, sameRow},
		"no key":           {"", "", 1, sameRow},
		"another key":      {"l", "", 1, sameIDOnly},
		"a removed header": {"k", "x", 1, sameRow},
		"a shared id":      {"k", "", 2, sameIDOnly},
	} {
		e := &deadletter.Entry{Key: c.key, IdempotencyKey: c.idempotencyKey}
		e.Table, e.ID, e.Hash = "app.o", "7", deadletter.HashOf([]byte("v"))
		rows := tableRows{}
		rows.addRecord(e.Table, e.ID, &router.Record{Key: []byte("k"), Value: []byte("v")})
		for range c.rows {
			_ = rows.addFinding(relayed(e.ID))
		}

		if got := rows[rowIDOf(e)].match(e, e); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestTheOriginOfARepairIdentifiesNoRow(t *testing.T) {
	var e, latest deadletter.Entry
	e.Position, latest.Position = countedServer+":1#0", countedServer+":2#0"
	repaired := tableRow{finding: verify.Finding{Origin: verify.OriginOf(e.Position)}}
	if got := repaired.match(&e, &latest); got != otherRow {
		t.Errorf("got %d", got)
	}
}

func TestWhenAParkedDeadLetterWithALaterTimeGoesFirst(t *testing.T) {
	for name, c := range map[string]struct {
		position string
		change   func(parked *deadletter.Entry, rows tableRows)
		want     rowState
	}{
		"an older transaction": {position: countedServer + ":4#0", want: rowPostponed},
		"a newer one":          {position: countedServer + ":6#0", want: rowNeedsRepair},
		"another server's":     {position: "4" + countedServer[1:] + ":4#0", want: rowNeedsRepair},

		"its time is not the row's": {"", func(e *deadletter.Entry, _ tableRows) { e.ValueKept = false }, rowPostponed},
		"it parks nothing": {
			countedServer + ":4#0", func(e *deadletter.Entry, _ tableRows) { e.ParksKey = false }, rowNeedsRepair,
		},
		"its row has moved": {
			countedServer + ":4#0", func(e *deadletter.Entry, rows tableRows) { rows.getOrAdd(rowIDOf(e)).topic = "u" },
			rowNeedsRepair,
		},
	} {
		moved := &deadletter.Entry{Unpublishable: io.EOF}
		moved.Position = countedServer + ":5#0"
		parked := &deadletter.Entry{Key: "k", ParksKey: true, ValueKept: true, Time: time.Now(), Unpublishable: io.EOF}
		parked.ID, parked.Topic, parked.Position, parked.Location.Offset = "2", "t", c.position, 1

		p := deadLetterPlan{states: map[deadletter.Location]rowState{moved.Location: rowNeedsRepair}}
		p.entries, p.rows = []*deadletter.Entry{moved, parked}, tableRows{rowIDOf(moved): {topic: "t", key: "k"}}
		if c.change != nil {
			c.change(parked, p.rows)
		}
		if p.postponeBehindParkedKeys(); p.states[moved.Location] != c.want {
			t.Errorf("%s: got %d, want %d", name, p.states[moved.Location], c.want)
		}
	}
}

func TestDeadLettersBeyondARoundWaitIfKafkaMayHaveTheirRows(t *testing.T) {
	for _, c := range []struct {
		count int
		first verify.Status
		want  bool
	}{{2, verify.Delivered, true}, {1, verify.Delivered, false}, {2, verify.Missing, false}} {
		var p deadLetterPlan
		e := new(deadletter.Entry)
		p.total, p.entries, p.latest = c.count, []*deadletter.Entry{e}, map[rowID]*deadletter.Entry{rowIDOf(e): e}
		p.rows = tableRows{rowIDOf(e): {finding: row("", c.first), findingCount: 1}}
		if p.classifyRows(true); p.postponesBeyondBatch != c.want {
			t.Errorf("%+v: got %t", c, p.postponesBeyondBatch)
		}
	}
}

func TestNoDeadLetterIsGivenUpAfterAFailureWithAnother(t *testing.T) {
	gone := func(w *trial) { w.letters[1].ID = "8" }
	checkGuards(t, map[string]guardCase{
		"one of each": {given{deadLetter, deadLetter, gone, deliveredRow}, givingUp, closes("end 7, end 8, gave up")},
	})
}

// sendingLetters are dead letters whose own records can be published.
type sendingLetters struct{ trialLetters }

func (q sendingLetters) Publish(context.Context, deadletter.Plan) (deadletter.Result, error) {
	return deadletter.Result{Published: 1}, q.enter("Publish")
}

func TestDeadLettersNeedAWholePlanAndTheirOwnConsent(t *testing.T) {
	for call, want := range []error{errDeclined, errInjected} {
		given{failsAt(call)}.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			in.confirmed, w.declines = true, true
			r := deadLetterRound{problemRun: in, queue: sendingLetters{trialLetters{w}}}
			if err := r.confirmAndPublish(ctx); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}
