package poll

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestBacklogNeedsOnlyAnIndexOnStatusAndTime(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.MySQLNoBinlog.Shared(t),
		plain+", status VARCHAR(16) DEFAULT 'PENDING', created_at TIMESTAMP NULL, KEY (status, created_at)")
	f.exec("INSERT INTO outbox (status, created_at) VALUES ('PUBLISHED', NOW() - INTERVAL 9 DAY)")
	for range 12 {
		f.exec("INSERT INTO outbox (status, created_at) SELECT status, created_at FROM outbox")
	}
	f.exec("INSERT INTO outbox (status, created_at) VALUES ('PENDING', NOW()), ('PENDING', NULL), " +
		"('PENDING', NOW() - INTERVAL 2 HOUR), ('PROCESSING', NOW()), ('FAILED', NOW() - INTERVAL 1 DAY)")
	b, values := NewBacklog(f.o), map[series]float64{}
	defer b.disconnect()
	f.must(b.measure(f.ctx, map[series]float64{}))
	f.readsAtMost(b.conn, 100, func() { f.must(b.measure(f.ctx, values)) })
	value := func(s series) int { return int(values[s]) }
	name := f.o.Marking[0].Table.String()
	hours := value(series{oldestDesc, name}) / 3600
	f.equal([]int{value(series{pendingDesc, name}), value(series{failedDesc, name}), hours}, "[4 1 2]")
	for _, finding := range CheckBacklog(f.ctx, f.o) {
		if strings.Contains(finding.What, "no backlog metrics") {
			t.Error(finding.What)
		}
	}
}
