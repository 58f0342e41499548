package e2e_test

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var (
	retentionRows    = flag.Int("retention-rows", 2000, "rows that TestRetentionUnderLoad deletes, in steps of 2,000")
	retentionSeconds = flag.Int("retention-seconds", 3, "how long it inserts rows; the retention is a third of that")
	retentionArgs    = flag.String("retention-mysqld", "", "more options for its MySQL server")
)

// TestRetentionUnderLoad compares retention and marking with bare SQL on an idle server. Then it reports the size of
// the table and the application's commit latency under a steady load.
//
//tier:slow
func TestRetentionUnderLoad(t *testing.T) {
	t.Parallel()
	// These are MySQL's defaults. With the sandbox's smaller sizes, commits wait for page flushes.
	args := []string{
		"--innodb-buffer-pool-size=128M", "--innodb-redo-log-capacity=100M", "--innodb-log-buffer-size=64M",
	}
	args = append(args, strings.Fields(*retentionArgs)...)
	s := retentionBench{newMarkSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: args})})}
	s.compare("retention", "DELETEs", 1, *retentionRows/2, s.relayDeletes, s.bareDeletes)
	rounds := min(max(*retentionRows/50_000, 1), 4) // marking is over in seconds, so one round is mostly noise
	s.compare("marking", "UPDATEs", rounds, max(*retentionRows/4000, 1)*1000, s.relayMarks, s.bareMarks)
	s.steadyLoad(time.Duration(*retentionSeconds) * time.Second)
}

type retentionBench struct{ markSite }

// start undoes the short checkpoint interval of tests. Each save syncs the disk that the server commits to.
func (s retentionBench) start(afterPublish string) *e2e.Relay {
	return s.markSite.start(afterPublish, "--set", "checkpoint.interval=1s")
}

// compare runs each side twice per round, in an order that cancels a drift of the server.
func (s retentionBench) compare(what, statements string, rounds, rows int, relay, bare func(rows int) time.Duration) {
	var ofBare, ofRelay time.Duration
	var ratios []float64
	for range rounds {
		b := bare(rows)
		r := relay(rows) + relay(rows)
		b += bare(rows)
		ofBare, ofRelay, ratios = ofBare+b, ofRelay+r, append(ratios, float64(b)/float64(r))
	}
	total := float64(2 * rounds * rows)
	s.t.Logf("%s: %.0f rows/s, bare %s: %.0f rows/s: %.2fx, by round %.2f", what, total/ofRelay.Seconds(),
		statements, total/ofBare.Seconds(), float64(ofBare)/float64(ofRelay), ratios)
}

// refill replaces the rows of the table. Unless they are logged, the relay does not publish them.
func (s retentionBench) refill(rows int, logged bool, status, publishedAt string) {
	s.exec("SET sql_log_bin = 0; TRUNCATE orders_outbox")
	for n := 0; n < rows; n += 1000 {
		s.exec(fmt.Sprintf(`SET sql_log_bin = %t; INSERT INTO orders_outbox
  (id, aggregate_type, aggregate_id, event_type, payload, idempotency_key, status, published_at)
WITH RECURSIVE t(n) AS (SELECT %d + 1 UNION ALL SELECT n + 1 FROM t WHERE n %% 1000)
SELECT n, 'order', n, 'Filled', JSON_OBJECT('n', n, 'note', REPEAT('x', 200)), UUID(), '%s', %s FROM t`,
			logged, n, status, publishedAt))
	}
}

// inBatches runs a statement for all rows, by primary key, and returns how long that took.
func (s retentionBench) inBatches(statement string, rows, batch int) time.Duration {
	began := time.Now()
	for n := 0; n < rows; n += batch {
		_, err := s.DB.Exec(fmt.Sprintf("%s WHERE id BETWEEN %d AND %d", statement, n+1, n+batch))
		sandbox.Require(s.t, err)
	}
	return time.Since(began)
}

// timeRelay returns how long a relay takes from its start until it has made a condition true for the last row. It
// asks at an interval, which loads the server.
func (s retentionBench) timeRelay(afterPublish string, rows int, done string, interval time.Duration) time.Duration {
	r := s.start(afterPublish)
	defer stop(s.t, r)
	waitActive(s.t, r)
	began := time.Now()
	for s.value(fmt.Sprintf("SELECT %s FROM orders_outbox WHERE id = %d", done, rows)) != "1" {
		if time.Sleep(interval); time.Since(began) > 3*time.Minute+time.Duration(rows)*time.Millisecond {
			s.t.Fatal("the relay has not finished")
		}
	}
	return time.Since(began)
}

func (s retentionBench) bareDeletes(rows int) time.Duration {
	s.refill(rows, false, "PUBLISHED", "'2020-01-01'")
	return s.inBatches("DELETE FROM orders_outbox", rows, 500)
}

func (s retentionBench) relayDeletes(rows int) time.Duration {
	s.refill(rows, false, "PUBLISHED", "'2020-01-01'")
	defer s.expect("SELECT COUNT(*) FROM orders_outbox", "0")
	return s.timeRelay("action: mark, retention: 30d", rows, "COUNT(*) = 0", 20*time.Millisecond)
}

// markingTime returns the time between the first mark and the last, so that no side counts its start.
func (s retentionBench) markingTime(rows int) time.Duration {
	s.expect(statusCounts, fmt.Sprint(rows, " PUBLISHED"))
	micros, err := strconv.Atoi(
		s.value("SELECT TIMESTAMPDIFF(MICROSECOND, MIN(published_at), MAX(published_at)) FROM orders_outbox"))
	sandbox.Require(s.t, err)
	return time.Duration(micros) * time.Microsecond
}

func (s retentionBench) bareMarks(rows int) time.Duration {
	s.refill(rows, false, "PENDING", "NULL")
	s.inBatches("UPDATE orders_outbox SET status = 'PUBLISHED', published_at = NOW(6)", rows, 500)
	return s.markingTime(rows)
}

// relayMarks publishes the rows first, while it may not mark them.
func (s retentionBench) relayMarks(rows int) time.Duration {
	s.drain(0, "action: mark") // passes the other side's statements
	s.refill(rows, true, "PENDING", "NULL")
	s.deny()
	s.drain(1, "action: mark")
	s.grant()
	s.timeRelay("action: mark", rows, "status = 'PUBLISHED'", 250*time.Millisecond)
	return s.markingTime(rows)
}

// steadyLoad inserts 3,000 rows per second. No row expires in the first third, which is the baseline of the latency.
func (s retentionBench) steadyLoad(d time.Duration) {
	const rate, rowsEach, connections, periods = 300, 10, 16, 6
	retention := max(d/3, time.Second)
	s.drain(0, "action: mark")
	s.refill(0, false, "", "")
	r := s.start(fmt.Sprint("action: mark, retention: ", retention))
	defer stop(s.t, r)
	waitActive(s.t, r)
	s.DB.SetMaxIdleConns(connections)
	s.DB.SetMaxOpenConns(connections)
	const row = "('order', UUID(), 'Written', JSON_OBJECT('note', REPEAT('x', 200)), UUID())"
	insert := "INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES " +
		row + strings.Repeat(", "+row, rowsEach-1)

	latencies := make([]time.Duration, int(d.Seconds())*rate)
	var peaks [periods]int // of the table's size
	var wg sync.WaitGroup
	began := time.Now()
	wg.Go(func() {
		for ; time.Since(began) < d; time.Sleep(d / 180) {
			var size int // rows leave in the order of their ids
			if err := s.DB.QueryRow("SELECT IFNULL(MAX(id) - MIN(id) + 1, 0) FROM orders_outbox").Scan(&size); err != nil {
				s.t.Error(err)
			}
			peak := &peaks[min(time.Since(began)*periods/d, periods-1)]
			*peak = max(*peak, size)
		}
	})
	for n := range latencies {
		due := began.Add(time.Duration(n) * time.Second / rate)
		time.Sleep(time.Until(due))
		wg.Go(func() {
			if _, err := s.DB.Exec(insert); err != nil {
				s.t.Error(err)
			}
			latencies[n] = time.Since(due)
		})
	}
	wg.Wait()
	s.t.Logf("%.0f new rows/s, retention %v: most rows in each %v: %v; the last two: %.2fx",
		float64(len(latencies)*rowsEach)/time.Since(began).Seconds(), retention, d/periods, peaks,
		float64(peaks[periods-1])/float64(peaks[periods-2]))
	third := len(latencies) / 3
	without, with := slices.Sorted(slices.Values(latencies[:third])), slices.Sorted(slices.Values(latencies[2*third:]))
	for _, p := range []int{50, 95, 99} {
		a, b := without[len(without)*p/100], with[len(with)*p/100]
		s.t.Logf("commit p%d: %v before rows expire, %v while they are deleted: %.2fx",
			p, a.Round(time.Microsecond), b.Round(time.Microsecond), float64(b)/float64(a))
	}
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE status <> 'PUBLISHED'", "0")
}
