package fix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

const countedServer = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

// deploy is the part of a world that counts bad rows.
type deploy struct {
	counted        permit.Rows
	countErr       error
	resumes        bool
	ignoresPermits bool
}

// deployed returns a world with a halt for each letter: a row that is corrected, still bad or gone, or a large one that
// Kafka refuses and that is corrected too.
func deployed(letters string) *world {
	w := new(world)
	for n, letter := range letters {
		h := poisonAt(strconv.Itoa(n + 1))
		h.GTID, h.PoisonReason = countedServer+":"+h.ID, "null_key"
		h.Position = h.GTID + "#0"
		if letter == 'c' || letter == 'l' {
			w.rows = append(w.rows, row(h.ID, verify.Missing))
		}

		if letter == 'l' {
			h.PoisonReason = "too_large"
		} else {
			insert := permit.Insert{Table: h.Table, ID: h.ID, GTID: h.GTID, Reason: "null_key"}
			state := map[rune]permit.State{
				'c': permit.Corrected, 'b': permit.StillPoison, 'g': permit.Gone,
			}[letter]
			w.counted = append(w.counted, permit.Row{Insert: insert, State: state})
		}
		w.halts = append(w.halts, h)
	}
	return w
}

func (w *world) AllowSize(_ string, size int) string { return fmt.Sprint("allow ", size) }

func (w *world) CountPoisonRows(context.Context) (*permit.Count, error) {
	if w.countErr != nil {
		return nil, w.countErr
	}
	through, err := gtid.ParseSet(countedServer + ":1-9")
	return &permit.Count{
		Rows: slices.Clone(w.counted), Through: through, ResumesPermit: w.resumes, LargestRecord: map[string]int{"": 77},
	}, err
}

func (w *world) Permit(_ string, p *permit.Permit) error {
	var passed []string
	for len(w.halts) > 0 && !w.ignoresPermits {
		i := p.Rows.Index(w.halts[0].Position)
		if i < 0 {
			break
		}
		passed = append(passed, string(p.Rows[i].State))
		w.position = countedServer + ":1-" + w.halts[0].ID
		w.halts = w.halts[1:]
	}
	w.note("permit %v", passed)
	return nil
}

func TestManyBadRows(t *testing.T) {
	const first, second = countedServer + ":1#0", countedServer + ":2#0"
	all := Request{ID: "first", GiveUp: true, All: true}

	for name, c := range map[string]struct {
		rows    string
		change  func(*world)
		request Request
		want    outcome
	}{
		"all corrected": {
			rows: "cc", want: outcome{"permit [corrected corrected]", true, "Published 2 corrected rows"},
		},
		"a dry run": {
			rows: "cgg", request: Request{DryRun: true}, want: outcome{says: "2 deleted, in app.o (null_key)"},
		},
		"up to one that is not": {rows: "cbc", want: outcome{"permit [corrected]", false, "--give-up --all"}},
		"none corrected":        {rows: "gg", want: outcome{"retry " + first, false, "--give-up --all"}},
		"giving up all": {
			rows: "gcb", request: all, want: outcome{"permit [gone corrected still_bad], gave up", true, "Discarded 2 rows"},
		},
		"giving up one": {
			rows: "gg", request: Request{ID: "first", GiveUp: true},
			want: outcome{"skip " + first + ", dismiss, gave up", true, "--give-up --all"},
		},
		"giving up all spares a row that Kafka refuses": {
			rows: "glg", request: all, want: outcome{"permit [gone], gave up", false, "Discarded 1 row"},
		},
		"a retry of such a row names its duplicates": {
			rows: "l", change: func(w *world) { w.rows = nil }, request: Request{DryRun: true},
			want: outcome{says: "using; later rows that already reached other partitions will be duplicated"},
		},
		"giving up all at such a row": {rows: "ll", request: all, want: outcome{says: "allow 77"}},
		"giving up all without a count": {
			rows: "gg", request: all, change: func(w *world) { w.countErr = errors.New("denied") },
			want: outcome{says: "cannot be counted: denied"},
		},
		"a refused row that is not corrected": {
			rows: "ll", change: func(w *world) { w.rows = nil }, want: outcome{did: "retry " + first, says: "allow 77"},
		},
		"a second refused row": {rows: "ll", want: outcome{
			"retry " + first + ", publish 1, skip " + first + ", publish 2, skip " + second + ", dismiss", true, "allow 77",
		}},
		"replay has sent one": {
			rows: "cc", change: func(w *world) { w.rows[0].Status = verify.Delivered },
			want: outcome{"permit [sent corrected]", true, "Published the corrected row 2"},
		},
		"a crash has followed its record": {
			rows: "c", change: func(w *world) { w.rows[0].Status, w.resumes = verify.Delivered, true },
			want: outcome{did: "permit [corrected]", closed: true},
		},
		"its new topic does not exist": {
			rows: "cc", request: all, change: func(w *world) { w.rows[0].NoTopic = true }, want: outcome{says: "does not exist"},
		},
		"the relay does not use the permit": {
			rows: "c", change: func(w *world) { w.ignoresPermits = true },
			want: outcome{did: "permit [], permit [], publish 1, skip " + first + ", dismiss", closed: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := deployed(c.rows)
			if c.change != nil {
				c.change(w)
			}
			w.expect(t, c.request, c.want)
		})
	}
}

func TestASlowRetryIsNotTakenForAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		status status.Status
		reason string
		waits  bool
	}{
		"the session starts":         {status: status.Status{Cause: status.CauseStarting}, waits: true},
		"the relay is about to halt": {reason: "poison", waits: true},
		"the topic is missing":       {reason: "missing"},
	} {
		in := problemRun{Job: &Job{Config: new(config.Config)}, status: &c.status}
		got := in.blockedTimeout(problem.Problem{Code: problem.TopicStalled, Reason: c.reason})
		if (got == earlierRowsTimeout) != c.waits {
			t.Errorf("%s: it waits for %v", name, got)
		}
	}
}

// oversized is deployed for rows that the count has found too large.
func oversized(letters string) *world {
	w := deployed(letters)
	for i := range w.counted {
		w.counted[i].Reason, w.halts[i].PoisonReason = poison.TooLarge, "too_large"
	}
	return w
}

func TestOversizedRowsTakeOneSession(t *testing.T) {
	const first = countedServer + ":1#0"
	all := Request{ID: "first", GiveUp: true, All: true}

	for name, c := range map[string]struct {
		rows    string
		late    bool // the halt names the second row, whose broker has responded first
		request Request
		want    outcome
	}{
		"corrected":           {rows: "cc", want: outcome{"permit [corrected corrected]", true, "duplicated once"}},
		"up to junk":          {rows: "cbc", want: outcome{"permit [corrected]", false, "--give-up --all"}},
		"junk is not retried": {rows: "bc", want: outcome{says: "allow 77"}},
		"giving up all":       {rows: "bc", request: all, want: closes("permit [still_bad corrected], gave up")},
		"giving up one":       {rows: "b", request: givingUp, want: closes("skip " + first + ", dismiss, gave up")},
		"that is corrected":   {rows: "cb", request: givingUp, want: outcome{did: "permit [corrected]"}},

		"earlier junk":           {rows: "bc", late: true, want: outcome{says: "row 1 of app.o still cannot"}},
		"and giving up the halt": {rows: "bc", late: true, request: givingUp, want: outcome{says: "--give-up --all"}},
		"and giving up all": {
			rows: "bc", late: true, request: Request{ID: "first", GiveUp: true, All: true, DryRun: true},
			want: outcome{says: "permanently discard 1 row"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := oversized(c.rows)
			if c.late {
				slices.Reverse(w.halts)
			}
			w.expect(t, c.request, c.want)
		})
	}
}

func TestACorrectionThatKafkaCannotTakeIsGivenUp(t *testing.T) {
	w := deployed("c")
	w.rows[0].NoTopic = true
	w.expect(t, givingUp, outcome{"skip " + countedServer + ":1#0, dismiss, gave up", true, "does not exist"})
}

func TestAllIsNotOfferedWhereItWouldRefuse(t *testing.T) {
	w := deployed("ll")
	w.rows = nil
	w.expect(t, givingUp, closes("skip "+countedServer+":1#0, dismiss, gave up"))
	if strings.Contains(w.said.String(), "--all") {
		t.Errorf("it said:\n%s", &w.said)
	}
}

func TestAnIgnoredPermitPublishesNothingWhicheverRowKafkaRefusesFirst(t *testing.T) {
	ignored := func(w *trial) {
		w.world = oversized("cc")
		w.ignoresPermits = true
	}
	c := guardCase{given: given{ignored}, request: Request{ID: "first", GiveUp: true, All: true}}

	w, closed, _ := c.run(t, afterFirst("Permit", func(w *trial) { slices.Reverse(w.halts) }))
	if closed || strings.Contains(w.said.String(), "Published") {
		t.Errorf("it said:\n%s", &w.said)
	}
}
