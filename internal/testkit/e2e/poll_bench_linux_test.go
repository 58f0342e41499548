package e2e_test

import (
	"database/sql"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var pollRows = flag.Int("poll-rows", 6000, "the larger backlog in TestPollingBenchmark")

// pollBench measures on a server of its own, whose processor time is the load on MySQL.
type pollBench struct {
	t     *testing.T
	mysql *sandbox.MySQL
	kafka *sandbox.Kafka
}

// TestPollingBenchmark compares poll mode with a textbook worker and with binlog mode. It reports times, and asserts
// only that the rows arrive and that memory is bounded.
//
//tier:slow
func TestPollingBenchmark(t *testing.T) {
	t.Parallel()
	b := pollBench{t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.SharedKafka(t)}
	small, sample := *pollRows/10, max(*pollRows/300, 100)
	binlogMarks := e2e.RelayOptions{RuleConfig: ", after_publish: {action: mark}"}
	polls := e2e.RelayOptions{Args: []string{pollMode}}

	b.drain("binlog", small, e2e.RelayOptions{})
	b.drain("binlog with mark", small, binlogMarks)
	textbook := b.textbook(small, sample)
	short := b.drain("poll", small, polls)
	textbook = max(textbook, b.textbook(small, sample))
	long := b.drain("poll", *pollRows, polls)
	t.Logf("poll: %.1fx and %.1fx the textbook worker's best rate; %.2fx the time per row with 10x the rows",
		short/textbook, long/textbook, short/long)

	period := time.Duration(*pollRows) * 8 * time.Microsecond
	b.steady("binlog", period, e2e.RelayOptions{})
	b.steady("binlog with mark", period, binlogMarks)
	b.steady("poll", period, polls)
}

// TestPollingCostBenchmark compares MySQL's processor time under polling with that of bare UPDATEs of 500 rows.
//
//tier:slow
func TestPollingCostBenchmark(t *testing.T) {
	b := pollBench{t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.SharedKafka(t)}
	rows := *pollRows / 10
	cost := func(work func(markSite)) float64 {
		s := b.site(rows)
		_, cpu := b.measure(func() { work(s) })
		s.awaitAllPublished()
		s.exec("DROP TABLE orders_outbox, shipments_outbox")
		return cpu
	}
	poll := func(rule string) func(markSite) {
		return func(s markSite) {
			r := start(t, s.Site, e2e.RelayOptions{RuleConfig: rule, Args: []string{pollMode, "--until-caught-up"}})
			_, err := r.WaitExit(testContext(t))
			b.must(err)
		}
	}
	var bare, leased, unleased float64
	for range 3 {
		bare += cost(b.markWithSQL)
		leased += cost(poll(""))
		unleased += cost(poll(", poll: {locked_by: none, locked_until: none}"))
	}
	t.Logf("MySQL's CPU against bare UPDATEs: %.2fx with row leases, %.2fx without", leased/bare, unleased/bare)
}

func (b pollBench) markWithSQL(s markSite) {
	for _, table := range []string{"orders_outbox", "shipments_outbox"} {
		ids := strings.Fields(s.value(
			"SELECT /*+ SET_VAR(group_concat_max_len = 50000000) */ IFNULL(GROUP_CONCAT(id SEPARATOR ' '), '') FROM " + table))
		for batch := range slices.Chunk(ids, 500) {
			_, err := s.DB.ExecContext(b.t.Context(), "UPDATE "+table+" SET status = 'PUBLISHED', published_at = NOW(6) "+
				"WHERE id IN ("+strings.Join(batch, ",")+")")
			b.must(err)
		}
	}
}

func (b pollBench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b pollBench) site(rows int) markSite {
	s := markSite{site(b.t, e2e.SiteOptions{MySQL: b.mysql, AppendTime: true}), b.t}
	b.must(s.AddStatusColumns(b.t.Context()))
	b.must(s.Fill(b.t.Context(), rows, 1000))
	return s
}

// measure returns the duration of work and MySQL's processor time, in seconds.
func (b pollBench) measure(work func()) (wall, cpu float64) {
	before, err := e2e.CPUOf(b.mysql.Pid())
	b.must(err)
	began := time.Now()
	work()
	after, err := e2e.CPUOf(b.mysql.Pid())
	b.must(err)
	return time.Since(began).Seconds(), (after - before).Seconds()
}

func (b pollBench) report(name string, rows int, wall, cpu float64, more string) (rate float64) {
	rate = float64(rows) / wall
	b.t.Logf("%-16s %8d rows %7.0f rows/s %6.1f µs of MySQL CPU per row%s", name, rows, rate, cpu*1e6/float64(rows), more)
	return rate
}

// drain returns the rows per second of a relay from its start to its exit.
func (b pollBench) drain(name string, rows int, o e2e.RelayOptions) float64 {
	s, peak := b.site(rows), 0
	o.Args = append([]string{"--until-caught-up"}, o.Args...)
	wall, cpu := b.measure(func() {
		for r := start(b.t, s.Site, o); r.Running(); time.Sleep(10 * time.Millisecond) {
			rss, _ := sandbox.PeakMemory(r.Pid()) // it may just have ended
			peak = max(peak, rss)
		}
	})
	if received, _ := deliveries(b.t, s.Site); total(received) != rows || name == "poll" && peak > 64<<20 {
		b.t.Errorf("%s published %d of %d rows in %d MiB", name, total(received), rows, peak>>20)
	}
	s.exec("DROP TABLE orders_outbox, shipments_outbox") // so that their purge does not burden the next contestant
	return b.report(name, rows, wall, cpu, fmt.Sprintf(", %d MiB", peak>>20))
}

// textbook returns the rate of a worker that claims 100 rows and then publishes and marks them one at a time.
func (b pollBench) textbook(backlog, sample int) float64 {
	s, config := b.site(backlog), sarama.NewConfig()
	config.Producer.RequiredAcks, config.Producer.Return.Successes = sarama.WaitForAll, true
	producer, err := sarama.NewSyncProducer(b.kafka.Addrs(), config)
	b.must(err)
	defer producer.Close()
	done := 0
	wall, cpu := b.measure(func() {
		for done < sample {
			ids, messages := b.claim100(s)
			for i, message := range messages {
				_, _, err := producer.SendMessage(message)
				b.must(err)
				_, err = s.DB.Exec("UPDATE orders_outbox SET status = 'PUBLISHED', published_at = NOW(6) WHERE id = " + ids[i])
				b.must(err)
				done++
			}
		}
	})
	s.exec("DROP TABLE orders_outbox, shipments_outbox")
	return b.report("textbook worker", done, wall, cpu, "")
}

func (b pollBench) claim100(s markSite) (ids []string, messages []*sarama.ProducerMessage) {
	tx, err := s.DB.BeginTx(b.t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	b.must(err)
	rows, err := tx.Query("SELECT id, aggregate_type, aggregate_id, payload FROM orders_outbox " +
		"WHERE status = 'PENDING' ORDER BY id LIMIT 100 FOR UPDATE SKIP LOCKED")
	b.must(err)
	defer rows.Close()
	for rows.Next() {
		var id, kind string
		var key, value sarama.StringEncoder
		b.must(rows.Scan(&id, &kind, &key, &value))
		ids = append(ids, id)
		messages = append(messages, &sarama.ProducerMessage{Topic: s.Name + "." + kind, Key: key, Value: value})
	}
	b.must(rows.Err())
	_, err = tx.Exec("UPDATE orders_outbox SET status = 'PROCESSING', locked_by = 'worker', " +
		"locked_until = NOW(6) + INTERVAL 30 SECOND WHERE id IN (" + strings.Join(ids, ",") + ")")
	b.must(err)
	b.must(tx.Commit())
	return ids, messages
}

// steady reports the time from an INSERT to the broker's append at 200 rows per second, and MySQL's load.
func (b pollBench) steady(name string, period time.Duration, o e2e.RelayOptions) {
	const gap = time.Second / 200
	s := b.site(0)
	r := start(b.t, s.Site, o)
	defer stop(b.t, r)
	waitStatus(b.t, r, "caught up", func(st status.Status) bool { return st.CaughtUp })
	s.add("payment", "warm-up")
	idleWall, idleCPU := b.measure(func() { time.Sleep(period / 2) })
	rows := int(period / gap)
	wall, cpu := b.measure(func() {
		began := time.Now()
		for n := range rows {
			time.Sleep(time.Until(began.Add(time.Duration(n) * gap)))
			_, err := s.DB.Exec(e2e.InsertStatement(goodRow(fmt.Sprint(time.Now().UnixMilli()))))
			b.must(err)
		}
	})
	var millis []int64
	for ctx := testContext(b.t); len(millis) < rows; b.must(ctx.Err()) {
		millis = nil
		b.must(s.Consume(ctx, func(m relaytest.Message) error {
			if sent, err := strconv.ParseInt(string(m.Key), 10, 64); err == nil {
				millis = append(millis, m.Appended-sent)
			}
			return nil
		}))
	}
	slices.Sort(millis)
	b.t.Logf("%-16s p50 %d ms, p99 %d ms; MySQL uses %.1f%% of a core with the inserts, %.1f%% idle",
		name, millis[rows/2], millis[rows*99/100], 100*cpu/wall, 100*idleCPU/idleWall)
}
