package checkpoint_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// script drives a Tracker with words, and numbers the transactions from 1. Each commits at its number in microseconds.
type script struct {
	*checkpoint.Tracker

	last     int64
	marks    []checkpoint.Mark
	promised []checkpoint.Position // by each of marks
	observed []int64
}

func (s *script) next() checkpoint.Transaction {
	s.last++
	next := tx(s.last)
	next.Last, next.BinlogFile = gtid.GTID{UUID: serverA, Number: s.last}, fmt.Sprint("binlog.", s.last)
	return next
}

func (s *script) do(t *testing.T, word string) {
	t.Helper()
	switch word {
	case "gather":
		s.Gather()
	case "record": // a transaction with one record
		seq := s.Begin(s.next())
		s.Published(seq, 1)
		s.Close(seq)
	case "skip":
		s.Skip(s.next())
	case "own":
		s.SkipOwn(s.next())
	case "rows": // a batch of a snapshot with one record
		seq := s.BeginRows(0)
		s.Published(seq, 1)
		s.Read(seq, new(checkpoint.Snapshot))
	case "no-rows":
		s.Read(s.BeginRows(0), new(checkpoint.Snapshot))
	case "forget": // the newest transaction
		s.Forget(setOf(run(serverA, s.last, s.last)))
	case "mark":
		m, p := s.Mark()
		s.marks, s.promised = append(s.marks, m), append(s.promised, p)
	case "commit": // acknowledges the records before the oldest mark
		s.AckedThrough(s.marks[0])
		s.marks, s.promised = s.marks[1:], s.promised[1:]
	default:
		t.Fatalf("unknown word %q", word)
	}
}

func runScript(t *testing.T, words string) *script {
	t.Helper()
	s := &script{Tracker: checkpoint.NewTracker(new(gtid.Set))}
	s.Observe(func(micros int64) { s.observed = append(s.observed, micros) })
	for word := range strings.FieldsSeq(words) {
		s.do(t, word)
	}
	return s
}

func TestWhichTransactionsShareAnEntry(t *testing.T) {
	t.Parallel()
	for words, want := range map[string]struct {
		entries, inFlight int
		oldest            int64
	}{
		"record record record":                           {3, 3, 1},
		"record skip skip skip":                          {2, 2, 1},
		"record own skip own":                            {2, 2, 1},
		"record skip mark skip skip":                     {3, 3, 1},
		"record mark skip skip":                          {2, 2, 1},
		"record skip forget skip":                        {4, 4, 1},
		"record no-rows no-rows":                         {3, 3, 1},
		"skip skip skip record skip skip":                {2, 2, 4},
		"gather record record record":                    {1, 3, 1},
		"gather record skip skip":                        {1, 1, 1},
		"gather record own record":                       {1, 2, 1},
		"gather record mark record record":               {2, 3, 1},
		"gather record record mark skip record commit":   {1, 1, 4},
		"gather record mark skip record record commit":   {1, 2, 3},
		"gather record mark record mark record commit":   {2, 2, 2},
		"gather record forget record record":             {3, 4, 1},
		"gather record rows rows record":                 {3, 4, 1},
		"gather record record mark record mark commit":   {1, 1, 3},
		"gather record mark record mark commit commit":   {0, 0, 0},
		"gather record mark commit record record record": {1, 3, 2},
	} {
		s := runScript(t, words)
		p := s.Position()
		if s.InFlight() != want.entries || p.InFlight != want.inFlight || p.OldestCommitMicros != want.oldest {
			t.Errorf("%s: %d entries have %d transactions from time %d, want %+v",
				words, s.InFlight(), p.InFlight, p.OldestCommitMicros, want)
		}
	}
}

// Exactly-once delivery stores the position from Mark, so the Tracker must arrive at exactly that position, whatever is
// read between the mark and the commit.
func TestTheTrackerArrivesAtThePositionOfItsMark(t *testing.T) {
	t.Parallel()
	for words, want := range map[string]struct {
		done       int64 // the position has the transactions up to this one
		last       int64 // whose coordinates it has
		generation uint64
		observed   []int64
	}{
		"record record mark record":                  {2, 2, 2, []int64{1, 2}},
		"record own mark record":                     {2, 2, 1, []int64{1}},
		"record rows mark record":                    {1, 1, 2, []int64{1}},
		"skip record forget mark record":             {1, 2, 3, []int64{2}},
		"skip skip forget mark record":               {1, 2, 3, nil},
		"record skip skip forget mark record":        {2, 3, 3, []int64{1}},
		"gather record record mark record record":    {2, 2, 1, []int64{1, 2}},
		"gather record skip record mark record":      {3, 3, 1, []int64{1, 3}},
		"gather record mark skip record mark commit": {3, 3, 2, []int64{1, 3}},
	} {
		s := runScript(t, words)
		promised := s.promised[0]
		s.do(t, "commit")

		for name, p := range map[string]checkpoint.Position{"promised": promised, "reached": s.Position()} {
			coordinates := p.LastCommitMicros == want.last && p.Last.Number == want.last &&
				p.BinlogFile == fmt.Sprint("binlog.", want.last) && p.BinlogPosition == uint64(100*want.last)
			if !p.Set.Equal(setOf(run(serverA, 1, want.done))) || !coordinates || p.Generation != want.generation {
				t.Errorf("%s: the %s position is %+v, want %+v", words, name, p, want)
			}
		}
		if !slices.Equal(s.observed, want.observed) {
			t.Errorf("%s: observed the commit times %v, want %v", words, s.observed, want.observed)
		}
	}
}

// A range that is extended wrongly puts a transaction into the position that the relay has not read.
func TestMergedRangesHaveExactlyTheirTransactions(t *testing.T) {
	t.Parallel()
	a := func(first, last int64) gtid.Range { return run(serverA, first, last) }
	b := func(first, last int64) gtid.Range { return run(serverB, first, last) }
	tagged := a(2, 2)
	tagged.Tag = "tag"
	var holes []gtid.Range
	for n := range int64(8) {
		holes = append(holes, b(10+2*n, 10+2*n))
	}
	begin := []gtid.Range{a(1, 1), b(1, 1)}

	for name, c := range map[string]struct{ skipped, want []gtid.Range }{
		"adjacent":            {[]gtid.Range{a(1, 1), a(2, 4), a(5, 5)}, []gtid.Range{a(1, 5)}},
		"a hole":              {[]gtid.Range{a(1, 1), a(3, 3)}, []gtid.Range{a(1, 1), a(3, 3)}},
		"another tag":         {[]gtid.Range{a(1, 1), tagged}, []gtid.Range{a(1, 1), tagged}},
		"alternating servers": {[]gtid.Range{a(1, 1), b(1, 1), a(2, 2), b(2, 3)}, []gtid.Range{a(1, 2), b(1, 3)}},
		"the eighth newest is extended": {
			slices.Concat(begin, holes[:7], []gtid.Range{b(2, 2)}),
			slices.Concat([]gtid.Range{a(1, 1), b(1, 2)}, holes[:7]),
		},
		"the ninth newest is not": {
			slices.Concat(begin, holes, []gtid.Range{b(2, 2)}), slices.Concat(begin, holes, []gtid.Range{b(2, 2)}),
		},
	} {
		tr := checkpoint.NewTracker(new(gtid.Set))
		waiting := open(tr, 100, 1)
		for _, r := range c.skipped {
			tr.Skip(checkpoint.Transaction{Ranges: []gtid.Range{r}})
		}
		if got, _ := tr.Lookup(waiting + 1); !slices.Equal(got.Ranges, c.want) {
			t.Errorf("%s: the entry has %v, want %v", name, got.Ranges, c.want)
		}

		tr.Acked([]uint64{waiting})
		wantSet(t, tr.Position(), setOf(append(c.skipped, a(100, 100))...))
	}
}

// Only the generation ignores the relay's own saves, so it must not stand in for a sequence number.
func TestSequenceNumbersDoNotDependOnTheGeneration(t *testing.T) {
	t.Parallel()
	for _, words := range []string{"", "own", "own own own", "skip own skip"} {
		s := runScript(t, words)
		first, second := open(s.Tracker, 10, 1), open(s.Tracker, 11, 1)
		for seq, want := range map[uint64]bool{first - 1: false, first: true, second: true, second + 1: false} {
			if _, found := s.Lookup(seq); found != want {
				t.Errorf("%q: with %d and %d in flight, Lookup(%d) reports %t", words, first, second, seq, found)
			}
		}
		if got := s.Acked([]uint64{second, first}); got != (checkpoint.Advance{Transactions: 2}) {
			t.Errorf("%q: the acknowledgement of %d and %d returns %+v", words, first, second, got)
		}
	}
}

func TestTheRingKeepsItsOrderWhenItGrows(t *testing.T) {
	t.Parallel()
	for _, before := range []int{0, 1, 63, 64, 100} {
		s := runScript(t, strings.Repeat("skip ", before)+strings.Repeat("record ", 200))
		for n := int64(before + 1); n <= s.last; n++ {
			if got, _ := s.Lookup(uint64(n)); got.CommitMicros != n {
				t.Fatalf("after %d transactions, entry %d has transaction %d", before, n, got.CommitMicros)
			}
		}
	}
}

func TestHeldBytesCountEntriesAndTheirFurtherRanges(t *testing.T) {
	t.Parallel()
	held := func(words string) int { return runScript(t, words).HeldBytes() }
	entry, oneRange := held("record"), int(reflect.TypeFor[gtid.Range]().Size())
	if entry <= oneRange {
		t.Errorf("an entry takes %d bytes, although its first range takes %d", entry, oneRange)
	}
	for words, entries := range map[string]int{"record skip": 2, "gather record record": 1, "gather rows rows rows": 1} {
		if got := held(words); got != entries*entry {
			t.Errorf("%s: %d bytes, want %d entries of %d", words, got, entries, entry)
		}
	}

	s := runScript(t, "record")
	s.Skip(checkpoint.Transaction{Ranges: []gtid.Range{run(serverB, 1, 1), run(serverB, 3, 3), run(serverB, 5, 5)}})
	if got, want := s.HeldBytes(), 2*entry+2*oneRange; got != want {
		t.Errorf("with two further ranges: %d bytes, want %d", got, want)
	}
}

// A negative count would let a transaction finish while a record is outstanding.
func TestAnnouncingNoRecordPanics(t *testing.T) {
	t.Parallel()
	for _, n := range []int{0, -1} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, "announced") {
					t.Errorf("%d records: the panic is %q", n, got)
				}
			}()
			tr := checkpoint.NewTracker(new(gtid.Set))
			tr.Published(tr.Begin(tx(1)), n)
		}()
	}
}
