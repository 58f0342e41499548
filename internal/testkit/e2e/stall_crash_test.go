package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	stallKills   = flag.Int("stall-kills", 3, "kills of the relay in TestStallSurvivesKills")
	stallSeconds = flag.Int("stall-seconds", 600, "length of the stall in BenchmarkStall")
	stallRate    = flag.Int("stall-rate", 2000, "rows per second in BenchmarkStall")
)

// writeThirds commits rows at a rate, one in each transaction, until stop is called. Two of three are orders, and third
// chooses the kind of the others.
func writeThirds(tb testing.TB, s *e2e.Site, rate int, third func() string) (stop func()) {
	workers := min(16, 1+rate/100)
	s.DB.SetMaxIdleConns(workers + 2)
	each := time.Second * time.Duration(workers) / time.Duration(rate)
	stop = async.Start(tb.Context(), func(ctx context.Context) {
		var wg sync.WaitGroup
		for w := range workers {
			wg.Go(func() {
				next := time.Now().Add(each * time.Duration(w) / time.Duration(workers))
				for n := 0; ctx.Err() == nil; n++ {
					time.Sleep(time.Until(next))
					if next = next.Add(each); time.Since(next) > time.Second {
						next = time.Now()
					}
					kind := "order"
					if n%3 == 0 {
						kind = third()
					}
					_, err := s.DB.Exec(fmt.Sprintf("INSERT INTO orders_outbox "+
						"(aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES "+
						"('%s', '%d-%d', 'Written', JSON_OBJECT('n', %d, 'note', REPEAT('x', 300)), UUID())", kind, w, n%20, n))
					if err != nil {
						tb.Errorf("the load failed: %v", err)
						return
					}
				}
			})
		}
		wg.Wait()
	})
	tb.Cleanup(stop)
	return stop
}

// TestStallSurvivesKills kills a relay that marks rows, while one missing topic after another stalls and catches up.
//
//tier:slow
func TestStallSurvivesKills(t *testing.T) {
	t.Parallel()
	const killsPerStall = 5
	o := e2e.SiteOptions{Partitions: 2, AppendTime: true, Config: "poison: {policy: skip}\n" + stallAudit}
	s := markSite{site(t, o), t}
	sandbox.Require(t, s.AddStatusColumns(testContext(t)))
	var late atomic.Int64
	stopLoad := writeThirds(t, s.Site, 150, func() string {
		if rand.IntN(50) == 0 {
			return e2e.PoisonKind
		}
		return fmt.Sprint("late", late.Load()+rand.Int64N(2)) // two topics, whose stalls overlap
	})
	kinds, random, early, duringCatchUp := []string{"order"}, rand.New(rand.NewPCG(1, 0)), 0, 0
	endStall := func() {
		kinds = append(kinds, fmt.Sprint("late", late.Add(1)-1))
		s.createKind(kinds[len(kinds)-1], 2)
	}
	alarmed := func(st status.Status) bool {
		if len(st.PossibleLosses) > 0 {
			t.Fatalf("false alarm: %+v", st.PossibleLosses)
		}
		return false
	}
	for kill := range *stallKills {
		r := s.start("action: mark")
		if kill%killsPerStall != 3 { // the others may die while they read the binlog again
			waitOthersStored(t, s.Site, r)
			waitStatus(t, r, "the status says that marking waits", func(st status.Status) bool {
				return st.Stall != nil && st.Stall.MarkingWaits
			})
		}
		if kill%killsPerStall == 1 {
			endStall()
			duringCatchUp++
			waitStatus(t, r, "the topic recovers", func(st status.Status) bool {
				n, _ := r.Metric(t.Context(),
					fmt.Sprintf(`outbox_relay_published_total{source=%q,topic="%[1]s.%s"}`, s.Name, kinds[len(kinds)-1]))
				return alarmed(st) || n > 0
			})
		} else {
			time.Sleep(time.Duration(random.IntN(1500)) * time.Millisecond)
		}
		r.Kill()
		early += s.markedEarly(kinds)
	}
	stopLoad()
	endStall()
	endStall()
	r := s.start("action: mark")
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE status = 'PENDING'", "0")
	s.expect("SELECT COUNT(*) FROM orders_outbox "+
		"WHERE (status = 'FAILED') <> (aggregate_type = '"+e2e.PoisonKind+"')", "0")
	audit := s.awaitQuietAudit(r)
	waitStatus(t, r, "the relay is ready", func(st status.Status) bool { return alarmed(st) || st.Ready })

	report := judgeStall(t, s.Site, sandbox.SharedKafka(t).Addrs(), relaytest.Options{Restarts: *stallKills}, kinds...)
	repeated := s.longestRepeat("order")
	t.Logf("%d kills, %d of them as a topic recovered: %d rows, %d lost, %d reordered, %d marked early; "+
		"a kill repeated at most %v of the healthy topic; audit: %s", *stallKills, duringCatchUp, report.Committed,
		report.Count(relaytest.Lost), report.Count(relaytest.OutOfOrder), early, repeated, audit)
	if early > 0 {
		t.Error("rows were marked before Kafka had them")
	}
	if *stallKills > killsPerStall && repeated > 5*time.Second { // a time, so only the long run demands it
		t.Error("a kill repeated more than five seconds of the healthy topic")
	}
}

// markedEarly counts the rows that are marked as published and are not in the topics of these kinds.
func (s markSite) markedEarly(kinds []string) int {
	rows, err := s.DB.Query("SELECT id FROM orders_outbox WHERE status = 'PUBLISHED'")
	sandbox.Require(s.t, err)
	defer rows.Close()
	marked := map[string]bool{}
	for rows.Next() {
		var id string
		sandbox.Require(s.t, rows.Scan(&id))
		marked[id] = true
	}
	sandbox.Require(s.t, rows.Err())
	s.consumeKinds(kinds, func(_ relaytest.Message, id string) { delete(marked, id) })
	return len(marked)
}

func (s markSite) consumeKinds(kinds []string, receive func(m relaytest.Message, id string)) {
	o := relaytest.ConsumeOptions{Brokers: sandbox.SharedKafka(s.t).Addrs()}
	for _, kind := range kinds {
		o.Topics = append(o.Topics, s.Name+"."+kind)
	}
	sandbox.Require(s.t, relaytest.Consume(testContext(s.t), o, func(m relaytest.Message) error {
		i := slices.IndexFunc(m.Headers, func(h relaytest.Header) bool { return h.Key == "id" })
		receive(m, string(m.Headers[i].Value))
		return nil
	}))
}

// longestRepeat returns the longest stretch of publishing by one producer that another has repeated. The time between
// two producers does not count.
func (s markSite) longestRepeat(kind string) (longest time.Duration) {
	type delivery struct{ producer, at int64 }
	last, repeats := map[string]delivery{}, map[[2]int64][]int64{}
	s.consumeKinds([]string{kind}, func(m relaytest.Message, id string) {
		if before, ok := last[id]; ok {
			producers := [2]int64{before.producer, m.Producer}
			repeats[producers] = append(repeats[producers], before.at)
		}
		last[id] = delivery{m.Producer, m.Appended}
	})
	for _, times := range repeats {
		longest = max(longest, time.Duration(slices.Max(times)-slices.Min(times))*time.Millisecond)
	}
	return longest
}

// BenchmarkStall stalls a third of the rows, and compares the others' latency and the relay's memory with the time
// before.
func BenchmarkStall(b *testing.B) {
	b.Run("one", func(b *testing.B) { benchStall(b, 1) })
	b.Run("many", func(b *testing.B) { benchStall(b, 200) })
	b.Run("leaderless", func(b *testing.B) { benchStall(b, 0) })
}

// benchStall stalls that many missing topics, or with 0 the first partition of the topic payment.
func benchStall(b *testing.B, missing int) {
	ctx, length := b.Context(), time.Duration(*stallSeconds)*time.Second
	o, last := sandbox.KafkaOptions{Benchmark: true}, int32(1)
	if missing == 0 {
		o.Brokers, last = 3, 3
	}
	k := sandbox.RunKafka(b, o)
	s, err := e2e.NewSite(ctx, e2e.SiteOptions{MySQL: sandbox.SharedMySQL(b), Kafka: k, Label: "stall", NoTopics: true})
	sandbox.Require(b, err)
	b.Cleanup(func() { s.Close() }) // after the load has stopped
	createOn(b, k, s.Name+".order", 1, 1, 1, 1)
	createOn(b, k, s.Name+".payment", last, 1, 1, 1)
	r, err := s.Start(ctx, e2e.RelayOptions{})
	sandbox.Require(b, err)
	sandbox.Require(b, r.WaitStatus(ctx, "it is ready", func(st status.Status) bool { return st.Ready && st.CaughtUp }))

	var stalled atomic.Bool
	stopLoad := writeThirds(b, s, *stallRate, func() string {
		if stalled.Load() && missing > 0 {
			return fmt.Sprint("late", rand.IntN(missing))
		}
		return "payment"
	})
	measure := followLatency(b, k, s)
	measure(min(length/4, 30*time.Second)) // the JVMs warm up
	before, _ := measure(min(length/2, 2*time.Minute))
	rssBefore := peakMiB(b, r)
	if stalled.Store(true); missing == 0 {
		sandbox.Require(b, k.Broker(3).Stop(ctx))
	}
	during, rate := measure(length)
	var st status.Status
	if !sandbox.Within(time.Minute, func() bool { // a short stall on a busy machine may not have been noticed yet
		st, err = r.Status(ctx)
		return err == nil && st.Stall != nil && st.Stall.OthersFlow && !st.Ready
	}) {
		b.Fatalf("at the end of the stall: %v, %+v, %+v\n%s", err, st, st.Stall, s.LogTails())
	}
	rssDuring, waiting, kinds := peakMiB(b, r), 0, []string{"order", "payment"}
	for _, t := range st.Stall.Topics {
		waiting += t.Rows
	}
	recovered := time.Now() // rows are released as soon as the first topic exists, or the broker leads
	for i := range missing {
		kinds = append(kinds, fmt.Sprint("late", i))
		sandbox.Require(b, k.CreateTopic(ctx, s.Name+"."+kinds[len(kinds)-1], 1, 0, nil))
	}
	if missing == 0 {
		sandbox.Require(b, k.Broker(3).Start(ctx))
	}
	sandbox.Require(b, r.WaitStatus(ctx, "the stall is over", func(st status.Status) bool { return st.Stall == nil }))
	catchUp := time.Since(recovered)
	stopLoad()
	sandbox.Require(b, s.WaitRelayed(ctx, r))
	rssAfter := peakMiB(b, r)
	report := judgeStall(b, s, k.Addrs(), relaytest.Options{}, kinds...)
	sandbox.Require(b, s.Check())
	fmt.Printf("\n%s: %d topics stalled for %v, with %d rows waiting; the others had %.0f rows/s\n"+
		"  their p99, commit to consumer: %v before, %v during the stall, ratio %.2f\n"+
		"  peak RSS: %d MiB before, %d MiB during the stall, %d MiB after the catch-up of %v\n"+
		"  %d rows: %d lost, %d reordered, %d duplicates\n",
		b.Name(), len(st.Stall.Topics), length, waiting, rate, before, during, float64(during)/float64(before),
		rssBefore, rssDuring, rssAfter, catchUp.Round(100*time.Millisecond),
		report.Committed, report.Count(relaytest.Lost), report.Count(relaytest.OutOfOrder), report.Duplicates)
}

func peakMiB(tb testing.TB, r *e2e.Relay) int {
	bytes, err := sandbox.PeakMemory(r.Cmd.Process.Pid)
	sandbox.Require(tb, err)
	return bytes >> 20
}

// followLatency consumes the partitions that never stall. Its result waits, and returns the 99th percentile of their
// latency and their rate in that time.
func followLatency(tb testing.TB, k *sandbox.Kafka, s *e2e.Site) func(time.Duration) (time.Duration, float64) {
	var mu sync.Mutex
	var latencies []time.Duration
	o := relaytest.ConsumeOptions{Brokers: k.Addrs()[:1], Topics: s.Topics()[:2], Follow: true}
	tb.Cleanup(async.Start(tb.Context(), func(ctx context.Context) {
		err := relaytest.Consume(ctx, o, func(m relaytest.Message) error {
			mu.Lock()
			defer mu.Unlock()
			if m.Topic == o.Topics[0] || m.Partition > 0 {
				latencies = append(latencies, time.Since(time.UnixMilli(m.Millis)))
			}
			return nil
		})
		if ctx.Err() == nil {
			tb.Errorf("the consumer has ended: %v", err)
		}
	}))
	take := func() []time.Duration {
		mu.Lock()
		defer mu.Unlock()
		all := latencies
		latencies = nil
		return all
	}
	return func(d time.Duration) (time.Duration, float64) {
		take()
		began := time.Now()
		time.Sleep(d)
		var all []time.Duration
		if !sandbox.Within(2*time.Minute, func() bool { all = take(); return len(all) > 0 }) {
			tb.Fatalf("no record arrived in %v\n%s", time.Since(began), s.LogTails())
		}
		slices.Sort(all)
		return all[len(all)*99/100].Round(10 * time.Microsecond), float64(len(all)) / time.Since(began).Seconds()
	}
}
