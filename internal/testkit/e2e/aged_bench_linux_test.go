//tier:slow

package e2e_test

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/sandbox"
)

var agedSizes = flag.String("aged-rows", "", "the rows of a day in TestAgedBenchmark, such as 200000,2000000")

// oneRowFetch is the most that finding one delivered row may fetch from Kafka, in bytes.
const oneRowFetch = 5e6

// TestAgedBenchmark prints what each command costs on a site with a history, and fails if one misses its target.
func TestAgedBenchmark(t *testing.T) {
	if *agedSizes == "" {
		t.Skip("make stress NAME=bench-aged runs this")
	}
	for size := range strings.SplitSeq(*agedSizes, ",") {
		rows, err := strconv.Atoi(size)
		sandbox.Require(t, err)
		t.Run("commands/"+size, func(t *testing.T) { benchAgedCommands(t, rows) })
		t.Run("snapshot/"+size, func(t *testing.T) { benchAgedSnapshot(t, rows) })
	}
}

func benchAgedCommands(t *testing.T, rows int) {
	t.Parallel()
	s := newAgedSite(t, agedOptions{config: "poison: {policy: dead_letter, topic: <name>-dead}", patience: 2 * time.Hour})
	sandbox.Require(t, s.CreateTopic(s.ctx, s.Name+"-dead"))
	s.writeOlder(rows / 10)
	s.writeOversized(checklist.Retention + time.Hour)
	lastHour := time.Now().Add(-time.Hour) // of the rows, however long they take to write
	s.writeDay(rows)
	s.publish()
	s.awaitSQL("SELECT COUNT(*) FROM orders_outbox WHERE status = 'FAILED'", 1)
	s.awaitQuiet()
	size := s.total()
	t.Logf("%d rows, %.0f MB in Kafka, %.0f MB of binlog", rows, float64(size.produced)/1e6, float64(size.logged)/1e6)

	ofHour := s.number(fmt.Sprintf("SELECT COUNT(*) FROM orders_outbox WHERE created_at > FROM_UNIXTIME(%d)",
		lastHour.Unix()))
	s.atMost("examined", s.bench(0, "verify --since", lastHour.Format(time.RFC3339)).examined, 5*ofHour)
	s.bench(0, "watch --since 1h", s.Database()+".orders_outbox", "--topics", s.topic)
	s.bench(0, "replay --since 1h --dry-run")
	for _, age := range []time.Duration{agedSpan, 15 * time.Hour, time.Hour} {
		c, _ := s.run(0, "trace", s.rowAged(age, "id"))
		s.show(fmt.Sprintf("trace ID, %.0f h old", age.Hours()), c)
		s.atMost("fetched", c.fetched, oneRowFetch)
	}
	s.bench(0, "trace --column aggregate_id", s.rowAged(15*time.Hour, "aggregate_id"))
	s.bench(0, "check")
	s.copyAsOldSender()
	s.bench(0, "check --topics", s.topic)
	s.bench(0, "status")
	s.bench(0, "dead-letter list")

	stop(t, s.relay)
	restart := s.benchRelay("a restart with an old dead letter", s.awaitQuiet, "--set=poison.policy=halt")
	s.atMost("fetched", restart.fetched, oneRowFetch)
	s.bench(0, "dead-letter discard --unpublishable")
	s.benchFix(size.produced / int64(rows+rows/10))

	stop(t, s.relay)
	s.exec("FLUSH BINARY LOGS")
	s.catchUp(s.options.Config)
	sandbox.Require(t, s.server.PurgeAllBut(s.ctx, 1))
	s.benchDeleting("deleting a day of stranded rows", size.produced*10/11)
}

// agedCopies is how many records of each partition copyAsOldSender repeats.
const agedCopies = 400

// copyAsOldSender repeats the last records of each partition without the relay's position header.
func (s *agedSite) copyAsOldSender() {
	config := sarama.NewConfig()
	config.Producer.Return.Successes, config.Producer.Partitioner = true, sarama.NewManualPartitioner
	client, err := sarama.NewClient(sandbox.SharedKafka(s.t).Addrs(), config)
	sandbox.Require(s.t, err)
	defer client.Close()
	consumer, err := sarama.NewConsumerFromClient(client)
	sandbox.Require(s.t, err)

	var records []*sarama.ProducerMessage
	for partition := range int32(3) {
		end, err := client.GetOffset(s.topic, partition, sarama.OffsetNewest)
		sandbox.Require(s.t, err)
		last, err := consumer.ConsumePartition(s.topic, partition, end-agedCopies)
		sandbox.Require(s.t, err)
		for range agedCopies {
			m := <-last.Messages()
			record := &sarama.ProducerMessage{
				Topic: s.topic, Partition: partition, Key: sarama.ByteEncoder(m.Key), Value: sarama.ByteEncoder(m.Value),
			}
			for _, header := range m.Headers[:len(m.Headers)-1] {
				record.Headers = append(record.Headers, *header)
			}
			records = append(records, record)
		}
		last.Close()
	}

	producer, err := sarama.NewSyncProducerFromClient(client)
	sandbox.Require(s.t, err)
	defer producer.Close()
	sandbox.Require(s.t, producer.SendMessages(records))
}

// benchFix halts the relay at a row, corrects the row, and measures fix.
func (s *agedSite) benchFix(bytesPerRecord int64) {
	s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('no topic', 'poison', 'Placed', '{}', 'poison')`)
	recent := 3*agedCopies + s.number("SELECT COUNT(*) FROM orders_outbox WHERE created_at > NOW() - INTERVAL 15 MINUTE")
	sandbox.Require(s.t, s.relay.WaitStatus(s.ctx, "it halts", func(st status.Status) bool { return st.Halt != nil }))
	s.exec("UPDATE orders_outbox SET aggregate_type = 'order' WHERE idempotency_key = 'poison'")

	// It compares three times, and a fetch begins with a whole batch.
	s.atMost("fetched", s.bench(0, "fix --yes", "--set=poison.policy=halt").fetched, 3*recent*bytesPerRecord+oneRowFetch)
}

func benchAgedSnapshot(t *testing.T, rows int) {
	t.Parallel()
	s := newAgedSite(t, agedOptions{start: "snapshot", patience: 2 * time.Hour})
	sandbox.Require(t, s.CreateTopic(s.ctx, "plain-"+s.topic))
	s.writeDay(rows)

	withoutCleanup := strings.NewReplacer(s.Dir, s.Dir, s.Name, "plain-"+s.Name,
		checklist.Cleanup(checklist.Retention), "action: none")
	plain := s.catchUp(withoutCleanup.Replace(s.options.Config))
	s.show("a snapshot without cleanup", plain)
	swept := s.catchUp(s.options.Config)
	s.show("a snapshot with cleanup", swept)
	s.atMost("logged", swept.logged, 25*int64(rows))
	s.atMost("CPU, ms", swept.cpu.Milliseconds(), plain.cpu.Milliseconds()*13/10)

	s.benchDeleting("deleting a whole snapshot", swept.produced)
}

// benchDeleting makes all rows due, and measures a relay until it has deleted those of the history.
func (s *agedSite) benchDeleting(name string, recordBytes int64) {
	s.options.Config = strings.Replace(s.options.Config,
		checklist.Cleanup(checklist.Retention), checklist.Cleanup(time.Second), 1)
	last := s.rowAged(time.Hour, "id")
	c := s.benchRelay(name, func() {
		s.awaitSQL("SELECT COUNT(*) FROM orders_outbox WHERE id = "+last, 0)
		s.awaitSQL("SELECT EXISTS (SELECT 1 FROM orders_outbox WHERE status = 'PENDING' AND aggregate_id <> 'poison')", 0)
	})
	s.atMost("fetched", c.fetched, 3*recordBytes)
}

// bench measures a command, and prints its line.
func (s *agedSite) bench(code int, command string, more ...string) agedCost {
	s.t.Helper()
	c, _ := s.run(code, append(strings.Fields(command), more...)...)
	s.show(command, c)
	return c
}

// benchRelay measures a new relay until wait returns, and prints its line.
func (s *agedSite) benchRelay(name string, wait func(), args ...string) agedCost {
	c := s.cost(func() {
		s.publish(args...)
		wait()
	})
	c.cpu = cpuOf(s.t, s.relay.Pid())
	s.show(name, c)
	return c
}

func (s *agedSite) show(name string, c agedCost) {
	mb := func(bytes int64) float64 { return float64(bytes) / 1e6 }
	fmt.Fprintf(s.t.Output(), "%-35s Kafka %6.1f MB, binlog %6.1f MB, %8d rows, %4d logins, disk %5.1f MB, CPU %5.2f s\n",
		name, mb(c.fetched), mb(c.dumped), c.examined, c.logins, mb(c.disk), c.cpu.Seconds())
}

// awaitSQL asks only once a second, since the table is large.
func (s *agedSite) awaitSQL(query string, want int64) {
	for s.number(query) != want {
		sandbox.Require(s.t, s.ctx.Err())
		time.Sleep(time.Second)
	}
}

// awaitQuiet waits until the relay has read next to nothing for a while.
func (s *agedSite) awaitQuiet() {
	for {
		sandbox.Require(s.t, s.ctx.Err())
		if c := s.cost(func() { time.Sleep(15 * time.Second) }); c.fetched+c.dumped < 500_000 {
			return
		}
	}
}
