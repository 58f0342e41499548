package binlog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
)

// xaReader is a Reader without a connection, whose XA handlers a test calls itself.
type xaReader struct {
	*Reader

	t *testing.T
}

var xaServer = gtid.UUID{0: 0xa, 15: 1}

func newXAReader(t *testing.T, o Options) xaReader {
	t.Helper()
	o.Name, o.Addresses, o.Start, o.Memory, o.RowLimit = "xa", []string{"none"}, new(gtid.Set), 1<<20, 1<<20
	r, err := newReader(o)
	if err != nil {
		t.Fatal(err)
	}
	r.dump.server = new(Server)
	return xaReader{r, t}
}

// begin opens transaction n, which commits at micros.
func (r xaReader) begin(n, micros int64) {
	r.current.drop()
	r.current.open, r.current.gtid, r.current.commitMicros = true, gtid.GTID{UUID: xaServer, Number: n}, micros
}

func prepareBody(name string) []byte { return []byte{0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, name[0]} }

// end ends the open transaction with PREPARE, COMMIT or ROLLBACK for a branch whose name has one letter.
func (r xaReader) end(verb, name string) {
	r.t.Helper()
	var err error
	if verb == "PREPARE" {
		_, err = r.handleXAPrepare(prepareBody(name))
	} else {
		_, err = r.handleXAStatement(fmt.Appendf(nil, "XA %s X'%x'", verb, name))
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

func TestTheOldestPreparedBranchIsFollowed(t *testing.T) {
	t.Parallel()
	r := newXAReader(t, Options{})
	for i, step := range []struct {
		verb, name     string
		micros, oldest int64
	}{
		{"PREPARE", "a", 20, 20},
		{"PREPARE", "b", 21, 20},
		{"PREPARE", "c", 19, 19}, // the clock has gone back
		{"PREPARE", "d", 22, 19},
		{"COMMIT", "b", 30, 19},
		{"PREPARE", "c", 31, 20}, // the earlier branch c has ended outside the binlog
		{"ROLLBACK", "a", 32, 22},
		{"COMMIT", "d", 33, 31},
		{"COMMIT", "c", 34, 0},
		{"PREPARE", "a", 35, 35},
	} {
		r.begin(int64(i+1), step.micros)
		r.end(step.verb, step.name)
		for range 20 { // the branches are in a map, so each count meets them in another order
			if got := r.metrics.xaOldest.Load(); got != step.oldest {
				t.Fatalf("after step %d, %+v, the oldest branch is from %d", i+1, step, got)
			}
			r.countBranches(step.oldest)
		}
	}
}

// The search for a first position waits for each prepared branch that it has not met in the binlog.
func TestEveryBranchThatIsPreparedOrEndedIsTouched(t *testing.T) {
	t.Parallel()
	r := newXAReader(t, Options{SkipUnknownXA: true})
	r.xa.touched = map[event.XABranch]struct{}{}
	for i, verb := range []string{"PREPARE", "COMMIT", "ROLLBACK"} {
		r.begin(int64(i+1), 1)
		r.end(verb, verb[:1])
	}

	var names []string
	for b := range r.xa.touched {
		names = append(names, b.GTRID)
	}
	if slices.Sort(names); strings.Join(names, "") != "CPR" {
		t.Errorf("the touched branches are %q", names)
	}
}

// On MariaDB a transaction also stands for the numbers that were left out before it.
func TestTheExtraNumbersOfAPrepareWaitForItsEnd(t *testing.T) {
	t.Parallel()
	r := newXAReader(t, Options{})
	r.flavor = &mariaDBFlavor{jumped: gtid.Range{UUID: xaServer, First: 1, Last: 4}}
	r.begin(5, 1)
	r.current.hasExtraNumbers = true
	r.end("PREPARE", "a")
	if seen, committed := r.gtids.seen.Count(), r.committed().Count(); seen != 5 || committed != 0 {
		t.Errorf("after the PREPARE, %d numbers are read and %d are committed", seen, committed)
	}

	r.begin(6, 2)
	r.end("COMMIT", "a")
	if got := r.committed().Count(); got != 6 {
		t.Errorf("after the COMMIT, %d numbers are committed", got)
	}
}

func TestAnUnknownBranchIsALossOnlyIfATableIsWatched(t *testing.T) {
	t.Parallel()
	for want, tables := range [][]catalog.TableName{nil, {{Schema: "app", Name: "o"}}} {
		losses := 0
		r := newXAReader(t, Options{Tables: tables, SkipUnknownXA: true, Lost: func(loss.Loss) { losses++ }})
		r.begin(1, 1)
		if r.end("COMMIT", "a"); losses != want {
			t.Errorf("with the tables %v, %d losses are reported", tables, losses)
		}
	}
}

func TestADamagedPrepareHoldsNoBranch(t *testing.T) {
	t.Parallel()
	r := newXAReader(t, Options{})
	r.begin(1, 1)
	if _, err := r.handleXAPrepare([]byte{0, 1}); !errors.Is(err, wire.ErrCorrupt) || len(r.xa.branches) > 0 {
		t.Errorf("got %v and %d branches", err, len(r.xa.branches))
	}
}

// A PREPARE that fails is read again, and must not report the earlier branch of its name a second time.
func TestAnUnknownBranchIsReportedOnceAlthoughItsSuccessorIsReadAgain(t *testing.T) {
	t.Parallel()
	losses := 0
	r := newXAReader(t, Options{
		Tables: []catalog.TableName{{Schema: "app", Name: "o"}}, SpoolLimit: 1 << 10, SpoolDir: t.TempDir(),
		SkipUnknownXA: true, Lost: func(loss.Loss) { losses++ },
	})
	for _, step := range []struct {
		number  int64
		size    int
		tooMuch bool
	}{{1, 10, false}, {2, 300 << 10, true}, {2, 300 << 10, true}} {
		r.begin(step.number, 1)
		if err := r.current.rows.Add(new(event.Table), 0, make([]byte, step.size)); err != nil {
			t.Fatal(err)
		}
		if _, err := r.handleXAPrepare(prepareBody("a")); (err != nil) != step.tooMuch {
			t.Fatalf("%+v: got %v", step, err)
		}
	}
	if losses != 1 {
		t.Errorf("%d losses are reported", losses)
	}
}
