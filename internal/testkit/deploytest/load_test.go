package deploytest

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/relaytest"
)

func shardName(server int) string { return fmt.Sprint("shard", server+1) }

// load writes to each server of an outbox, and times the rows. A key starts with its shard's name, and a payload is the
// time of its INSERT.
type load struct {
	outbox
	stopWriters []func()

	mu      sync.Mutex
	written map[string]time.Time     // of each shard's newest row in Kafka
	pauses  map[string]time.Duration // each shard's longest time from an INSERT to the consumer
}

func startLoad(t *testing.T, o outbox) *load {
	l := &load{outbox: o, written: map[string]time.Time{}, pauses: map[string]time.Duration{}}
	for i, server := range o.servers {
		db := server.DB(t, o.name)
		l.stopWriters = append(l.stopWriters, async.Start(t.Context(), func(ctx context.Context) {
			for row := 0; backoff.Sleep(ctx, 50*time.Millisecond) == nil; row++ {
				// This fails while the server is down. The table shows what was committed.
				_, _ = db.ExecContext(t.Context(), fmt.Sprintf("INSERT INTO %s VALUES (NULL, '%s', '%s/%d', 'Placed', '%d')",
					o.table, o.name, shardName(i), row%7, time.Now().UnixMilli()))
			}
		}))
	}
	t.Cleanup(l.stop)
	t.Cleanup(async.Start(t.Context(), func(ctx context.Context) {
		from := relaytest.ConsumeOptions{Brokers: o.kafka.Addrs(), Topics: []string{o.topic}, Follow: true}
		if err := relaytest.Consume(ctx, from, l.receive); ctx.Err() == nil {
			t.Errorf("the consumer ended: %v", err)
		}
	}))
	return l
}

func (l *load) stop() {
	for _, stop := range l.stopWriters {
		stop()
	}
	l.stopWriters = nil
}

func shardOf(m relaytest.Message) string {
	shard, _, _ := strings.Cut(string(m.Key), "/")
	return shard
}

func (l *load) receive(m relaytest.Message) error {
	millis, err := strconv.ParseInt(string(m.Value), 10, 64)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	shard, written := shardOf(m), time.UnixMilli(millis)
	if written.After(l.written[shard]) { // not a duplicate
		l.written[shard] = written
		l.pauses[shard] = max(l.pauses[shard], time.Since(written))
	}
	return nil
}

// reached reports whether each of the shards has delivered a row that was written after the moment.
func (l *load) reached(shards []string, moment time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, shard := range shards {
		if !l.written[shard].After(moment) {
			return false
		}
	}
	return true
}

// longestPause returns the longest pause of the shards since the last call.
func (l *load) longestPause(shards []string) (longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, shard := range shards {
		longest = max(longest, l.pauses[shard])
	}
	clear(l.pauses)
	return longest.Round(10 * time.Millisecond)
}

// reconcile compares each table with its records. Each of the restarts may repeat a suffix.
func (l *load) reconcile(t *testing.T, restarts int) {
	for i, server := range l.servers {
		v := relaytest.NewValidator(relaytest.Options{Restarts: restarts, ByProducer: true})
		_, err := relaytest.ReadOutbox(t.Context(), server.DB(t, l.name), relaytest.OutboxQuery{Table: l.table}, v)
		must(t, err)
		from := relaytest.ConsumeOptions{Brokers: l.kafka.Addrs(), Topics: []string{l.topic}}
		must(t, relaytest.Consume(t.Context(), from, func(m relaytest.Message) error {
			if shardOf(m) == shardName(i) {
				v.Received(m)
			}
			return nil
		}))
		report := v.Report()
		must(t, report.Err())
		t.Logf("%s: %s", shardName(i), report)
	}
}
