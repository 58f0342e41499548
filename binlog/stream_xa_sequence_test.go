package binlog_test

import (
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/fakemysql"
)

// xaStream has one transaction for each word, numbered from 1. A word is a verb and the name of a branch, as in
// "prepare:a". A row has the number of its transaction as its id, and is large enough for its branch to be spooled.
func xaStream(words string) *stream {
	s := newStream()
	for i, word := range strings.Fields(words) {
		n := uint64(i + 1)
		verb, name, _ := strings.Cut(word, ":")
		xid := fmt.Sprintf(" X'%x',X'',1", name)
		s.gtid(int64(n))
		if verb == "commit" || verb == "rollback" {
			s.query("XA " + strings.ToUpper(verb) + xid)
			continue
		}

		s.query("XA START" + xid)
		switch verb {
		case "prepare":
			s.tableMap(tableO, "o").insert(tableO, n, name, strings.Repeat("p", 300<<10))
		case "update":
			s.tableMap(tableO, "o").event(event.TypeUpdateRows, rowsHead(tableO, event.RowsStatementEnd), []byte{0b111},
				rowImage(n, name, "before"), rowImage(n, name, "after"))
		case "foreign":
			s.tableMap(tableF, "f").insert(tableF, n, name, "p")
		}
		s.query("XA END"+xid).event(event.TypeXAPrepare, xaPrepare(name, false))
	}
	return s
}

// xaOutcome is what a reader has made of an xaStream. The numbers are those of transactions.
type xaOutcome struct {
	rows     string
	position string
	haltsAt  string
	updates  string // the transactions that have committed an UPDATE
	losses   int
	spooled  bool // rows are still on disk after the last transaction
}

type committedUpdates struct{ numbers *[]string }

func (committedUpdates) Add(*event.Table, []event.Cell, []event.Cell, bool) bool { return false }
func (committedUpdates) At(time.Time)                                            {}
func (committedUpdates) WantsDeletes(*event.Table, bool) bool                    { return false }
func (committedUpdates) Delete(*event.Table, []event.Cell, bool)                 {}
func (committedUpdates) Compare(iter.Seq[*binlog.Row])                           {}

func (c committedUpdates) Commit(g gtid.GTID) { *c.numbers = append(*c.numbers, fmt.Sprint(g.Number)) }

func playXA(t *testing.T, words string, change func(*binlog.Options)) (outcome xaOutcome, err error) {
	t.Helper()
	source := &fakemysql.Source{Streams: [][]byte{xaStream(words).bytes()}}
	var updates, rows []string
	configure := func(o *binlog.Options) {
		o.Lost = func(loss.Loss) { outcome.losses++ }
		o.WatchUpdates = func() binlog.UpdateWatch { return committedUpdates{&updates} }
		change(o)
	}
	measureAtEnd := func(r *binlog.Reader) {
		end := source.Ended
		source.Ended = func() {
			_, disk := binlog.Held(r)
			outcome.spooled = disk > 0
			end()
		}
	}
	var got played
	synctest.Test(t, func(t *testing.T) { got = playHere(t, source, configure, measureAtEnd) })

	for _, row := range got.rows {
		rows = append(rows, strings.Fields(row)[0])
	}
	outcome.rows, outcome.updates = strings.Join(rows, " "), strings.Join(updates, " ")
	outcome.position = strings.TrimPrefix(got.position.String(), fakemysql.UUID+":")
	return outcome, got.err
}

func TestSequencesOfXABranches(t *testing.T) {
	t.Parallel()
	for words, want := range map[string]xaOutcome{
		"prepare:a":                                 {spooled: true},
		"prepare:a commit:a":                        {rows: "1", position: "1-2"},
		"prepare:a rollback:a":                      {position: "1-2"},
		"prepare:a prepare:b commit:b":              {rows: "2", position: "2-3", spooled: true},
		"prepare:a prepare:b commit:b commit:a":     {rows: "2 1", position: "1-4"},
		"prepare:a rollback:a prepare:a commit:a":   {rows: "3", position: "1-4"},
		"foreign:a prepare:b commit:a rollback:b":   {position: "1-4"},
		"foreign:a rollback:a":                      {position: "1-2"},
		"rollback:a prepare:a commit:a":             {rows: "2", position: "1-3"},
		"update:a update:b rollback:a commit:b":     {position: "1-4", updates: "4"},
		"foreign:a foreign:a prepare:a commit:a":    {rows: "3", position: "1-4"},
		"foreign:a prepare:a prepare:b commit:b":    {rows: "3", position: "3-4", spooled: true},
		"prepare:a commit:a commit:a":               {rows: "1", position: "1-2", haltsAt: "3"},
		"prepare:a rollback:a commit:a":             {haltsAt: "3"},
		"foreign:a prepare:a prepare:a commit:a":    {haltsAt: "2"},
		"prepare:a prepare:b commit:b foreign:a":    {rows: "2", position: "2-3", haltsAt: "1"},
		"prepare:a commit:a prepare:a commit:a":     {rows: "1 3", position: "1-4"},
		"update:a prepare:b commit:b commit:a":      {rows: "2", position: "1-4", updates: "4"},
		"prepare:a prepare:b rollback:a rollback:b": {position: "1-4"},
	} {
		got, err := playXA(t, words, func(*binlog.Options) {})
		if halt, ok := errors.AsType[*binlog.SourceError](err); ok && halt.Reason == binlog.ReasonUnknownXA {
			got.haltsAt, err = strings.TrimPrefix(halt.GTID, fakemysql.UUID+":"), nil
		}
		if got != want || err != nil {
			t.Errorf("%s: got %+v and %v, want %+v", words, got, err, want)
		}
	}
}

func TestSkippingAnUnknownXABranchReportsALossAndKeepsTheKnownRows(t *testing.T) {
	t.Parallel()
	for words, want := range map[string]xaOutcome{
		"commit:a prepare:a commit:a":            {rows: "2", position: "1-3", losses: 1},
		"rollback:a prepare:a commit:a":          {rows: "2", position: "1-3"},
		"prepare:a prepare:a commit:a":           {rows: "2", position: "1-3", losses: 1},
		"prepare:a prepare:a prepare:a commit:a": {rows: "3", position: "1-4", losses: 2},
		"prepare:a foreign:a foreign:a commit:a": {position: "1-4", losses: 1},
	} {
		got, err := playXA(t, words, func(o *binlog.Options) { o.SkipUnknownXA = true })
		if got != want || err != nil {
			t.Errorf("%s: got %+v and %v, want %+v", words, got, err, want)
		}
	}
}

func TestABranchThatDoesNotFitIntoTheSpoolHalts(t *testing.T) {
	t.Parallel()
	got, err := playXA(t, "prepare:a commit:a", func(o *binlog.Options) { o.SpoolLimit = 1 << 10 })
	if got != (xaOutcome{}) || err == nil {
		t.Errorf("got %+v and %v, want a halt before the branch", got, err)
	}
}
