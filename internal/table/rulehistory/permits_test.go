package rulehistory

import (
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/router"
)

func TestWhichRowsAPermitExplains(t *testing.T) {
	const server = "3e11fa47-71ca-11e1-9e33-c80aa9429562:"
	since := time.Now()
	encoded := (&History{Periods: []Period{{}}}).encode()
	for _, numbers := range []string{"5-7", "7-9"} { // the second follows a crash
		set, _ := gtid.ParseSet(server + numbers)
		p := Permit{Transactions: set, Since: since.UnixMilli(), At: since.Add(time.Hour).UnixMilli()}
		encoded = WithPermit(encoded, p)
	}
	h := Decode(encoded).Since(since)
	if len(h.Permits) != 1 {
		t.Fatalf("one incident has the permits %+v", h.Permits)
	}

	for name, c := range map[string]struct {
		transaction string // empty for a row of the table
		after       time.Duration
		want        bool
	}{
		"the first INSERT":    {"5", 0, true},
		"the last":            {"9", time.Minute, true},
		"a later one":         {"10", time.Minute, false},
		"a reused GTID":       {"9", 2 * time.Hour, false},
		"a row of that time":  {"", time.Minute, true},
		"one from days later": {"", 48 * time.Hour, false},
		"one from days ago":   {"", -48 * time.Hour, false},
	} {
		id, err := gtid.Parse(server + c.transaction)
		row := Row{FromBinlog: err == nil, Transaction: id, WrittenMillis: since.Add(c.after).UnixMilli()}
		if got := h.Table(router.TableName{}).HasPermitFor(&row); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}

	for position, want := range map[string]bool{"1-8": true, "1-9": false} {
		if set, _ := gtid.ParseSet(server + position); h.HasPermitAfter(set) != want {
			t.Errorf("a permit reaches beyond %s: want %t", position, want)
		}
	}
}

func TestAPermitExcusesNoLargeRowAfterItsLimitWasRaised(t *testing.T) {
	const hour, then = 3_600_000, 1_000_000_000_000
	limits := map[string]recordsize.Limit{"orders": {Bytes: 100}}
	h := &History{Permits: []Permit{{Since: then, Until: then, At: then + 2*hour, Limits: limits}}}

	for name, c := range map[string]struct {
		written     int64
		size, today int
		want        bool
	}{
		"one of its rows":       {then, 150, 100, true},
		"after the raise":       {then, 150, 200, true},
		"a small row":           {then, 50, 10, false},
		"another time zone":     {then + hour, 150, 100, true},
		"a later row that fits": {then + hour, 150, 200, false},
		"no time, and it fits":  {0, 150, 200, false},
		"days later":            {then + 72*hour, 150, 100, false},
	} {
		exceeds := func(l recordsize.Limit) bool { return c.size > l.Bytes }
		today := func() recordsize.Limit { return recordsize.Limit{Bytes: c.today} }
		got := h.Table(router.TableName{}).HasPermitForOversized(&Row{WrittenMillis: c.written}, "orders", exceeds, today)
		if got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
