package rulehistory

import (
	"testing"

	"outbox-relay/router"
)

func TestWhichRowsMayBeOlderThanTheFirstStart(t *testing.T) {
	t.Parallel()
	const hour = 60
	at := func(minutes int, id serial) Row { return Row{WrittenMillis: minute(minutes).UnixMilli(), Values: id} }
	counted := Content{Column: "id", Last: 10, Pending: true, FirstPending: 2}

	for name, c := range map[string]struct {
		content   Content
		row       Row
		inherited bool
		era       Coverage
	}{
		"before the first pending row":   {counted, at(-5, 1), true, BeforeStart},
		"after it":                       {counted, at(-5, 5), true, Recorded},
		"after it, and called sent":      {counted, Row{Values: serial(5), LooksSent: true}, true, AroundStart},
		"in an eastern zone":             {counted, at(9*hour, 10), true, Recorded},
		"a later id":                     {counted, at(-5, 11), false, Recorded},
		"a reused id":                    {counted, at(27*hour, 5), false, Recorded},
		"an empty table":                 {Content{Empty: true}, at(-5, 0), false, Recorded},
		"a random key":                   {Content{}, at(9*hour, 0), true, Recorded},
		"a random key, late in any zone": {Content{}, at(27*hour, 0), false, Recorded},
		"a random key, and no time":      {Content{}, Row{Values: serial(0)}, true, AroundStart},
	} {
		start := minute(0).UnixMilli()
		h := History{Periods: []Period{{Rules: Rules{{Table: "a.b"}}}}, Starts: []Start{{
			At: start, EarliestAt: start, Tables: []string{"a.b"}, Polled: true,
			Contents: map[string]Content{"a.b": c.content},
		}}}

		got := h.Table(router.TableName{Schema: "a", Name: "b"}).Locate(&c.row)
		if got.MayPredateStart != c.inherited || got.Coverage != c.era {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
