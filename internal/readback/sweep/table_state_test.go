package sweep

import (
	"errors"
	"testing"
	"time"

	"outbox-relay/internal/readback/verify"
)

func pending(hashes ...uint64) map[uint64]probedRow {
	found := map[uint64]probedRow{}
	for _, hash := range hashes {
		found[hash] = probedRow{isDue: true, isPending: true}
	}
	return found
}

func TestRowsThatStayAreComparedLessAndLessOften(t *testing.T) {
	t.Parallel()
	var known tableState
	known.recordProbe(pending(1))
	now := time.Now()
	for _, rest := range []time.Duration{4 * time.Hour, 16 * time.Hour, maxPause, maxPause} {
		if !known.needsComparison(now) {
			t.Fatalf("no comparison before the rest of %v", rest)
		}
		known.recordComparison(verify.RemainingRows{Count: 1}, 0, time.Hour, now)
		if now = now.Add(rest); known.needsComparison(now) {
			t.Fatalf("a comparison within %v", rest)
		}
		now = now.Add(time.Second)
	}
	known.recordComparison(verify.RemainingRows{Count: 1}, 0, time.Hour, now)
	known.recordProbe(map[uint64]probedRow{1: known.probedRows[1], 2: {isDue: true}})
	if known.needsComparison(now.Add(problemInterval)) {
		t.Error("a listed row makes new ones be compared at each probe")
	}
	if !known.needsComparison(now.Add(time.Hour)) {
		t.Error("a new row waits for the rest of the others")
	}
}

func TestAProbeLowersTheListedRows(t *testing.T) {
	t.Parallel()
	var known tableState
	known.recordProbe(pending(1, 2, 3))
	known.recordComparison(verify.RemainingRows{Count: 3}, 100*time.Hour, time.Hour, time.Now())
	for _, found := range []map[uint64]probedRow{pending(2, 3), pending()} {
		if known.recordProbe(found); known.leftovers.Count != int64(len(found)) {
			t.Errorf("%d rows are listed, want %d", known.leftovers.Count, len(found))
		}
	}
	if known.timeSkew != maxTimeSkew {
		t.Errorf("the lead is %v, want %v", known.timeSkew, maxTimeSkew)
	}
}

func TestOnlyARepeatedErrorIsListedAndOnlyOnceLogged(t *testing.T) {
	t.Parallel()
	var known tableState
	failure := errors.New("no Kafka")
	for i, c := range []struct {
		err            error
		logged, listed bool
	}{{failure, false, false}, {failure, true, true}, {failure, false, true}, {nil, false, false}} {
		if logged := known.recordAttempt(c.err); logged != c.logged || (known.err != nil) != c.listed {
			t.Errorf("attempt %d: logged is %t, and the listed error %v", i+1, logged, known.err)
		}
	}
}

func TestARowStaysListedWhenTheSentRowsAreDeleted(t *testing.T) {
	t.Parallel()
	listed, sent := probedRow{isDue: true, isPending: true}, probedRow{isDue: true, isPending: true, isMarkedSent: true}
	for name, c := range map[string]struct {
		found map[uint64]probedRow
		want  int64
	}{
		"both stay":              {map[uint64]probedRow{1: listed, 2: sent}, 1},
		"the sent row is gone":   {map[uint64]probedRow{1: listed}, 1},
		"the listed row is gone": {map[uint64]probedRow{2: sent}, 0},
	} {
		known := tableState{leftovers: verify.RemainingRows{Count: 1, AlreadySent: 1}}
		known.recordProbe(c.found)
		if known.leftovers.Count != c.want {
			t.Errorf("%s: %d rows are listed", name, known.leftovers.Count)
		}
	}
}
