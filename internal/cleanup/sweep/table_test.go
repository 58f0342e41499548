package sweep

import (
	"errors"
	"testing"
	"time"

	"outbox-relay/internal/readback/verify"
)

func pending(hashes ...uint64) map[uint64]candidate {
	found := map[uint64]candidate{}
	for _, hash := range hashes {
		found[hash] = candidate{due: true, pending: true}
	}
	return found
}

func TestRowsThatStayAreComparedLessAndLessOften(t *testing.T) {
	t.Parallel()
	var known table
	known.probed(pending(1))
	now := time.Now()
	for _, rest := range []time.Duration{4 * time.Hour, 16 * time.Hour, maxRest, maxRest} {
		if !known.needsComparison(now) {
			t.Fatalf("no comparison before the rest of %v", rest)
		}
		known.compared(verify.Left{Rows: 1}, 0, time.Hour, now)
		if now = now.Add(rest); known.needsComparison(now) {
			t.Fatalf("a comparison within %v", rest)
		}
		now = now.Add(time.Second)
	}
	known.compared(verify.Left{Rows: 1}, 0, time.Hour, now)
	known.probed(map[uint64]candidate{1: known.rows[1], 2: {due: true}})
	if known.needsComparison(now.Add(listedInterval)) {
		t.Error("a listed row makes new ones be compared at each probe")
	}
	if !known.needsComparison(now.Add(time.Hour)) {
		t.Error("a new row waits for the rest of the others")
	}
}

func TestAProbeLowersTheListedRows(t *testing.T) {
	t.Parallel()
	var known table
	known.probed(pending(1, 2, 3))
	known.compared(verify.Left{Rows: 3}, 100*time.Hour, time.Hour, time.Now())
	for _, found := range []map[uint64]candidate{pending(2, 3), pending()} {
		if known.probed(found); known.left.Rows != int64(len(found)) {
			t.Errorf("%d rows are listed, want %d", known.left.Rows, len(found))
		}
	}
	if known.lead != maxLead {
		t.Errorf("the lead is %v, want %v", known.lead, maxLead)
	}
}

func TestOnlyARepeatedErrorIsListedAndOnlyOnceLogged(t *testing.T) {
	t.Parallel()
	var known table
	failure := errors.New("no Kafka")
	for i, c := range []struct {
		err            error
		logged, listed bool
	}{{failure, false, false}, {failure, true, true}, {failure, false, true}, {nil, false, false}} {
		if logged := known.attempted(c.err); logged != c.logged || (known.err != nil) != c.listed {
			t.Errorf("attempt %d: logged is %t, and the listed error %v", i+1, logged, known.err)
		}
	}
}

func TestARowStaysListedWhenTheSentRowsAreDeleted(t *testing.T) {
	t.Parallel()
	listed, sent := candidate{due: true, pending: true}, candidate{due: true, pending: true, sent: true}
	for name, c := range map[string]struct {
		found map[uint64]candidate
		want  int64
	}{
		"both stay":              {map[uint64]candidate{1: listed, 2: sent}, 1},
		"the sent row is gone":   {map[uint64]candidate{1: listed}, 1},
		"the listed row is gone": {map[uint64]candidate{2: sent}, 0},
	} {
		known := table{left: verify.Left{Rows: 1, Sent: 1}}
		known.probed(c.found)
		if known.left.Rows != c.want {
			t.Errorf("%s: %d rows are listed", name, known.left.Rows)
		}
	}
}
