package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

func TestWhenATruncationBeganWithinTheBinlog(t *testing.T) {
	repaired := func(partition int32, inserted int64) entry {
		return entry{at: recordLocation{partition: partition, offset: inserted}, insertSeq: inserted}
	}
	kept := func(partition int32, inserted int64) entry {
		e := repaired(partition, inserted)
		e.provenance = wasPublishedByRelay
		return e
	}

	for name, c := range map[string]struct {
		rows []entry
		want bool
	}{
		"an earlier record has survived":   {[]entry{kept(0, 9), repaired(0, 5), kept(0, 2), kept(1, 7)}, true},
		"only a later one":                 {[]entry{repaired(0, 5), kept(0, 9)}, false},
		"only in another partition":        {[]entry{kept(0, 2), repaired(0, 5), repaired(1, 6)}, false},
		"only one from before the binlog":  {[]entry{kept(0, 0), repaired(0, 5)}, false},
		"a row before the binlog was lost": {[]entry{repaired(0, 0), kept(0, 2), repaired(0, 5)}, false},
		"no lost row was found":            {[]entry{kept(0, 2)}, false},
	} {
		var s survivingRecords
		for i := range c.rows {
			s.add(&c.rows[i])
		}
		if s.lossBeganWithinBinlog() != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}

func TestATruncationRevivesNoRowThatHasMadeRoom(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		sizeLimit bool
		start     int64
		first     time.Duration // the age of the oldest record; the row's is five hours
		want      bool
	}{
		"later records remain":        {true, 9, 3 * time.Hour, true},
		"they may follow the loss":    {true, 9, time.Minute, false},
		"an earlier one remains":      {true, 9, 6 * time.Hour, false},
		"nothing was removed":         {true, 0, 3 * time.Hour, false},
		"the topic has no such limit": {false, 9, 3 * time.Hour, false},
	} {
		r := (&Verifier{Rows: new(outboxread.Reader)}).newRun(Request{Loss: &loss.Loss{To: now}})
		own := &topic{partitions: []partition{{start: c.start, recordCount: 1, firstMillis: now.Add(-c.first).UnixMilli()}}}
		own.SizeLimit, own.Partitions = c.sizeLimit, 1
		r.topics.add("t", own)
		r.tables.add("a", new(table))

		e := entry{commitMillis: now.Add(-5 * time.Hour).UnixMilli()}
		if got := r.newJoiner(t.Context()).isAbsentWithoutTruncation(&e); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
