package partitions_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"outbox-relay/internal/support/async"
	"outbox-relay/relay/relaytest"
)

// arrivals has the time at which a consumer first received each row. That time is the honest end of a delay, because
// a record of an open transaction is in the log but cannot be read yet.
type arrivals struct {
	mu   sync.Mutex // guards byID
	byID map[uint64]time.Time
}

// follow consumes the pair's topics until the test ends. No fault of a host affects this consumer.
func (p *pair) follow() {
	p.arrivals.byID = map[uint64]time.Time{}
	o := relaytest.ConsumeOptions{Brokers: p.kafka.Addrs(), Topics: p.site.Topics(), ReadCommitted: true, Follow: true}
	p.t.Cleanup(async.Start(p.t.Context(), func(ctx context.Context) {
		err := relaytest.Consume(ctx, o, func(m relaytest.Message) error {
			id, err := rowID(m)
			p.arrivals.mu.Lock()
			defer p.arrivals.mu.Unlock()
			if p.arrivals.byID[id].IsZero() {
				p.arrivals.byID[id] = time.Now()
			}
			return err
		})
		if ctx.Err() == nil {
			p.t.Errorf("the consumer has ended: %v", err)
		}
	}))
}

func rowID(m relaytest.Message) (uint64, error) {
	var id []byte
	for _, h := range m.Headers {
		if h.Key == "id" {
			id = h.Value
		}
	}
	return strconv.ParseUint(string(id), 10, 64)
}

// committed returns the time of each committed row's insert, by its id.
func (p *pair) committed() map[uint64]time.Time {
	const columns = "SELECT id, CAST(UNIX_TIMESTAMP(created_at) * 1000000 AS SIGNED) FROM "
	rows, err := p.site.DB.Query(columns + "orders_outbox UNION ALL " + columns + "shipments_outbox")
	must(p.t, err)
	defer rows.Close()

	inserted := map[uint64]time.Time{}
	for rows.Next() {
		var id uint64
		var micros int64
		must(p.t, rows.Scan(&id, &micros))
		inserted[id] = time.UnixMicro(micros)
	}
	must(p.t, rows.Err())
	return inserted
}

// awaitPublished waits until the consumer has every row that is committed by now. It returns the delays of the rows
// that arrived after since.
func (p *pair) awaitPublished(since time.Time) (d delays) {
	p.t.Helper()
	inserted := p.committed()
	times := []time.Time{since}
	p.await("every committed row has arrived", func() bool {
		p.arrivals.mu.Lock()
		defer p.arrivals.mu.Unlock()
		for id, at := range inserted {
			arrived, ok := p.arrivals.byID[id]
			if !ok {
				return false
			}
			if arrived.After(since) {
				times = append(times, arrived)
				d.rowWait = max(d.rowWait, arrived.Sub(at))
			}
			delete(inserted, id)
		}
		return true
	})

	slices.SortFunc(times, time.Time.Compare)
	for i := 1; i < len(times); i++ {
		d.silence = max(d.silence, times[i].Sub(times[i-1]))
	}
	return d
}

// verify compares the tables with the topics, which nothing may write to any more.
func (p *pair) verify() {
	// A relay replays rows only when it reads the binlog anew. Exactly-once delivery must hide even that.
	var rules relaytest.Options
	if p.delivery == atLeastOnce {
		for _, r := range p.started {
			rules.Restarts += strings.Count(r.Log(), `msg="source connected"`)
		}
		rules.Restarts--
	}
	validator := relaytest.NewValidator(rules)
	must(p.t, p.site.ReadOracle(p.t.Context(), validator))

	// The ids of one key grow in the order of their commits.
	newest, last := map[string]uint64{}, map[string]uint64{}
	must(p.t, p.site.Consume(p.t.Context(), func(m relaytest.Message) error {
		validator.Received(m)
		key := m.Topic + "/" + string(m.Key)
		id, err := rowID(m)
		newest[key], last[key] = max(newest[key], id), id
		return err
	}))

	report := validator.Report()
	if err := report.Err(); err != nil {
		p.t.Errorf("%s: %v", p.delivery, err)
	}
	for key, id := range last {
		if id != newest[key] {
			p.t.Errorf("key %s ends with the outdated row %d instead of row %d", key, id, newest[key])
		}
	}
	p.t.Logf("%s: %d rows, %d duplicates", p.delivery, report.Committed, report.Duplicates)
}
