package poll

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

//tier:long
func TestIgnoredRowsAreNotTheOldestPendingOnes(t *testing.T) {
	type conditions = map[string][]string
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, plain+status+", kind VARCHAR(9) CHARSET latin1, n INT, doc JSON, created_at TIMESTAMP NULL")
		f.exec("INSERT INTO outbox (kind, n, created_at) VALUES ('test', 1, NOW() - INTERVAL 4 HOUR), " +
			"(NULL, 1, NOW() - INTERVAL 3 HOUR), ('TEST', 1, NOW() - INTERVAL 2 HOUR), ('a', 2, NOW() - INTERVAL 1 HOUR)")
		f.exec("UPDATE outbox SET doc = JSON_OBJECT('kind', kind)")
		f.settings.Ignores = true
		rule := &f.settings.Rules[0]
		rule.Otherwise = "ignore"
		for _, c := range []struct {
			when, whenNot conditions
			hours         string
		}{
			{nil, conditions{"kind": {"other"}}, "4"},
			{nil, conditions{"kind": {"test"}}, "3"},
			{nil, conditions{"kind": {"test", router.Null}}, "2"},
			{nil, conditions{"n": {"1"}}, "1"},
			{conditions{"kind": {router.Null}}, nil, "3"},
			{nil, conditions{"kind|lower": {"test", router.Null}}, "1"},
			{conditions{"doc->>$.kind": {"TEST"}}, nil, "2"},
			{conditions{"doc->>$.kind": {"other"}}, nil, "0"},
		} {
			rule.When, rule.WhenNot = c.when, c.whenNot
			b, values := NewBacklog(f.o), map[series]float64{}
			f.must(b.measure(f.ctx, values))
			b.disconnect()
			f.equal(int(values[series{oldestDesc, f.o.Marking[0].Table.String()}])/3600, c.hours)
		}
	})
}
