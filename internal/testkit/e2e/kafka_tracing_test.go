package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/otlptest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	tracingRows      = flag.Int("tracing-rows", 200_000, "rows of each backlog in BenchmarkTracing")
	tracingCollector = flag.String("collector", "", "the binary of otlptest/collector, for TestSpansPassTheCollector")
)

const traceHeaders = `, headers: [{name: "*", value: "{headers}"}]`

// traceparentSQL is the traceparent of row n, whose trace id is n and whose span id is n + 1.
func traceparentSQL(n, flags string) string {
	return fmt.Sprintf("LOWER(CONCAT('00-', LPAD(HEX(%s), 32, '0'), '-', LPAD(HEX(%[1]s + 1), 16, '0'), '-%s'))", n, flags)
}

func addTraceColumns(tb testing.TB, s *e2e.Site) {
	noError(tb, s.ExecMany(tb.Context(), `ALTER TABLE orders_outbox ADD headers JSON, ADD tracingspancontext TEXT;
ALTER TABLE shipments_outbox ADD headers JSON`))
	executed, err := s.Executed(tb.Context())
	noError(tb, err)
	s.First = executed.String()
}

func serveTraces(tb testing.TB, h http.Handler) string {
	server := httptest.NewServer(h)
	tb.Cleanup(server.Close)
	return server.URL
}

func TestSpansDescribeTheirRecords(t *testing.T) {
	t.Parallel()
	expectSpans(t, func(_ *testing.T, receiver string) string { return receiver })
}

func TestSpansPassTheCollector(t *testing.T) {
	if *tracingCollector == "" {
		t.Skip(`it compiles the Collector's receiver; run "make test-collector"`)
	}
	expectSpans(t, func(t *testing.T, receiver string) string {
		addr := sandbox.ReserveAddr(t)
		sandbox.RunServer(t, exec.Command(*tracingCollector, addr, receiver+"/v1/traces"), func(context.Context) error {
			conn, err := net.Dial("tcp", addr)
			if err == nil {
				conn.Close()
			}
			return err
		})
		return "http://" + addr
	})
}

// expectSpans checks the spans of each mode. route returns the endpoint through which they reach the receiver.
func expectSpans(t *testing.T, route func(t *testing.T, receiver string) string) {
	for _, mode := range []string{"at-least-once", "exactly-once", "poll"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			var receiver otlptest.Receiver
			endpoint := route(t, serveTraces(t, &receiver))
			o := e2e.SiteOptions{ExactlyOnce: mode == "exactly-once", AppendTime: true, Partitions: 3}
			if mode == "poll" {
				o.SourceConfig = ", mode: poll, poll: {interval: 20ms}"
			}
			s := markSite{site(t, o), t}
			noError(t, s.AddStatusColumns(testContext(t)))
			addTraceColumns(t, s.Site)
			if mode == "poll" {
				s.First = ""
			}
			// The rows take turns: a sampled header, a sampled column, an unsampled header and a malformed one.
			const rows = 200
			var values []string
			for n := 1; n <= rows; n++ {
				id := strconv.Itoa(n)
				values = append(values, fmt.Sprintf(`(%d, 'order', 'key%d', 'Placed', '{"private": 1}', %[1]d, `, n, n%7)+[]string{
					"JSON_OBJECT('traceparent', " + traceparentSQL(id, "01") + "), NULL)",
					`NULL, CONCAT('#Tue Jan 02\ntraceparent=', ` + traceparentSQL(id, "01") + `, '\n'))`,
					"JSON_OBJECT('traceparent', " + traceparentSQL(id, "00") + "), NULL)",
					"JSON_OBJECT('traceparent', 'broken'), NULL)",
				}[n%4])
			}
			earliest := time.Now()
			s.exec("INSERT INTO orders_outbox (id, aggregate_type, aggregate_id, event_type, payload, idempotency_key, " +
				"headers, tracingspancontext) VALUES " + strings.Join(values, ", "))
			committed := time.Now()

			r := start(t, s.Site, e2e.RelayOptions{
				RuleConfig: traceHeaders + ", partition_key: '{id}'", Args: []string{"--set=tracing.endpoint=" + endpoint},
			})
			sandbox.Eventually(t, "the spans", func() bool { return len(receiver.Spans()) >= rows/2 || !r.Running() })
			received := time.Now()
			if n, err := r.Metric(t.Context(), "outbox_relay_malformed_trace_contexts_total"); n != rows/4 {
				t.Errorf("%v malformed contexts, want %d: %v", n, rows/4, err)
			}
			stop(t, r)

			spans, records := receiver.Spans(), tracedRecords(t, s.Site)
			if len(spans) != rows/2 || len(records) != rows {
				t.Fatalf("%d spans and %d records of %d rows", len(spans), len(records), rows)
			}
			for _, span := range spans {
				a := span.Attributes
				n, _ := strconv.Atoi(a["messaging.message.id"])
				m, ok := records[n]
				delete(records, n)
				got := fmt.Sprintln(span.TraceID, span.ParentID, span.Kind, span.Name, span.Failed, a["messaging.system"],
					a["messaging.destination.name"], a["messaging.destination.partition.id"], a["messaging.kafka.offset"],
					a["outbox_relay.position"], a["outbox_relay.name"], a["service.name"])
				want := fmt.Sprintf("%032x %016x PRODUCER send %s false kafka %[3]s %d %d %s %s outbox-relay\n",
					n, n+1, m.Topic, m.Partition, m.Offset, m.Headers[0].Value, s.Name)
				if !ok || n%4 > 1 || got != want || strings.Contains(fmt.Sprint(span), "private") {
					t.Errorf("got %swant %sof %+v", got, want, span)
				}
				from, to := earliest, committed
				appended := time.UnixMilli(m.Appended)
				if mode == "poll" { // the span starts when the row is read
					from, to = committed, appended.Add(time.Millisecond)
				}
				if span.Start.Before(from) || span.Start.After(to) || span.End.Before(appended) || span.End.After(received) {
					t.Errorf("row %d: the span lasts from %v to %v; want a start from %v to %v, and an end from %v to %v",
						n, span.Start, span.End, from, to, appended, received)
				}
			}
		})
	}
}

// tracedRecords returns a site's records by their id header, with only their position header.
func tracedRecords(t *testing.T, s *e2e.Site) map[int]relaytest.Message {
	records := map[int]relaytest.Message{}
	noError(t, s.Consume(testContext(t), func(m relaytest.Message) error {
		id, err := strconv.Atoi(string(m.Headers[0].Value))
		last := m.Headers[len(m.Headers)-1]
		m.Headers = []relaytest.Header{{Key: last.Key, Value: slices.Clone(last.Value)}} // Consume reuses them
		records[id] = m
		return err
	}))
	return records
}

func TestTracingToADeadReceiverChangesNoRecord(t *testing.T) {
	t.Parallel()
	s := markSite{site(t, e2e.SiteOptions{Partitions: 1}), t}
	addTraceColumns(t, s.Site)
	s.exec("INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key, headers) " +
		"VALUES ('order', 'k', 'Placed', '{}', 1, JSON_OBJECT('traceparent', " + traceparentSQL("1", "01") + "))")
	dead := "--set=tracing.endpoint=http://" + sandbox.ReserveAddr(t)
	var r *e2e.Relay
	for _, set := range []string{"--set=tracing.enabled=false", dead} {
		r = start(t, s.Site, e2e.RelayOptions{
			RuleConfig: traceHeaders, Checkpoint: filepath.Join(t.TempDir(), "c"), Args: []string{set, "--until-caught-up"},
		})
		if code, err := r.WaitExit(testContext(t)); code != 0 {
			t.Fatalf("exit code %d: %v", code, err)
		}
	}
	if !strings.Contains(r.Log(), "cannot export spans") {
		t.Error("the failed export is not logged")
	}
	expectCommand(t, r, 0, "spans would be lost", "check", dead)
	var records []string
	noError(t, s.Consume(testContext(t), func(m relaytest.Message) error {
		records = append(records, fmt.Sprint(m.Key, m.Value, m.Headers, m.Millis))
		return nil
	}))
	if len(records) != 2 || records[0] != records[1] {
		t.Errorf("want the same record twice, got %q", records)
	}
}

// The publisher rejects one row, and the router the other.
func TestTheSpanOfADeadLetterFails(t *testing.T) {
	t.Parallel()
	s := markSite{site(t, e2e.SiteOptions{}), t}
	letters := s.Name + ".letters"
	noError(t, s.CreateTopic(testContext(t), letters))
	addTraceColumns(t, s.Site)
	s.exec("INSERT INTO orders_outbox (id, aggregate_type, aggregate_id, event_type, payload, idempotency_key, " +
		"tracingspancontext) VALUES (1, 'order', 'k', 'Placed', JSON_ARRAY(REPEAT('x', 2000000)), 1, " +
		traceparentSQL("1", "01") + "), (2, 'no topic!', 'k', 'Placed', '{}', 2, " + traceparentSQL("2", "01") + ")")
	var receiver otlptest.Receiver
	r := start(t, s.Site, e2e.RelayOptions{Args: []string{
		"--set=poison.policy=dead_letter", "--set=poison.topic=" + letters, "--set=kafka.compression=none",
		"--set=tracing.endpoint=" + serveTraces(t, &receiver),
	}})
	sandbox.Eventually(t, "the spans", func() bool { return len(receiver.Spans()) >= 2 || !r.Running() })
	stop(t, r)
	var got []string
	for _, span := range receiver.Spans() {
		reason := span.Attributes["error.type"]
		got = append(got, fmt.Sprintf("%s %s %t %s", span.ParentID[15:], span.Name, span.Failed, reason))
	}
	want := []string{"2 send " + letters + " true too_large", "3 send " + letters + " true invalid_topic"}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// BenchmarkTracing compares the relay's CPU time for the same backlog with tracing off and on. The rows come in
// transactions of 1,000, where a row is cheapest and tracing therefore weighs most.
func BenchmarkTracing(b *testing.B) {
	header := func(flags string) string { return "JSON_OBJECT('traceparent', " + traceparentSQL("n", flags) + ")" }
	properties := `CONCAT('#Tue Jan 02 03:04:05 UTC 2024\ntraceparent=', ` + traceparentSQL("n", "00") + `, '\n')`
	for _, c := range []struct{ name, headers, column string }{
		{"unsampled header", header("00"), "NULL"},
		{"unsampled column", "NULL", properties},
		{"1% sampled", "IF(n % 100 = 0, " + header("01") + ", " + header("00") + ")", "NULL"},
	} {
		b.Run(c.name, func(b *testing.B) { compareTracing(b, tracedBacklog(b, c.headers, c.column)) })
	}
}

// tracedBacklog fills a site on a server of its own, so that its relays read no other rows. headers and column are SQL
// expressions of the row's number n.
func tracedBacklog(b *testing.B, headers, column string) *e2e.Site {
	m := sandbox.RunMySQL(b, sandbox.MySQLOptions{})
	s, err := e2e.NewSite(b.Context(), e2e.SiteOptions{MySQL: m, Kafka: sandbox.SharedKafka(b), Label: "tracing"})
	noError(b, err)
	b.Cleanup(func() { s.Close() })
	addTraceColumns(b, s)
	for first := 1; first <= *tracingRows; first += 1000 {
		_, err := s.DB.ExecContext(b.Context(), fmt.Sprintf(`INSERT INTO orders_outbox
  (aggregate_type, aggregate_id, event_type, payload, idempotency_key, headers, tracingspancontext)
WITH RECURSIVE numbers (n) AS (SELECT %d UNION ALL SELECT n + 1 FROM numbers WHERE n < %d)
SELECT 'order', n %% 1000, 'Placed', JSON_OBJECT('n', n, 'text', REPEAT('x', 200)), n, %s, %s FROM numbers`,
			first, min(first+999, *tracingRows), headers, column))
		noError(b, err)
	}
	return s
}

// compareTracing drains the site's backlog four times in each round: off, on, on, off. That order cancels a steady
// drift of the machine's speed, and the median of the rounds resists bursts of other work.
func compareTracing(b *testing.B, s *e2e.Site) {
	endpoint := serveTraces(b, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	drain := func(on bool) (microsPerRow float64) {
		r, err := s.Start(b.Context(), e2e.RelayOptions{
			RuleConfig: traceHeaders, Checkpoint: filepath.Join(b.TempDir(), "checkpoint"),
			Args: []string{"--until-caught-up", "--set=tracing.endpoint=" + endpoint, fmt.Sprint("--set=tracing.enabled=", on)},
		})
		noError(b, err)
		if code, err := r.WaitExit(b.Context()); code != 0 || strings.Contains(r.Log(), "exporting spans") != on {
			b.Fatalf("tracing %t, exit code %d: %v\n%s", on, code, err, r.LogTail(20))
		}
		return r.CPUTime().Seconds() * 1e6 / float64(*tracingRows)
	}
	drain(true) // warms up the servers
	var offs, ratios []float64
	for b.Loop() {
		before, on, after := drain(false), drain(true)+drain(true), drain(false)
		offs, ratios = append(offs, (before+after)/2), append(ratios, on/(before+after))
	}
	off, _, _ := medianInterval(offs)
	ratio, low, high := medianInterval(ratios)
	b.Logf("off %.2f µs per row; on %.3f×, 95%% interval %.3f to %.3f; rounds %.2f", off, ratio, low, high, ratios)
}

// medianInterval returns the median and the sign test's 95% confidence interval, which assumes no distribution.
func medianInterval(values []float64) (median, low, high float64) {
	x, n := slices.Sorted(slices.Values(values)), len(values)
	median = (x[(n-1)/2] + x[n/2]) / 2
	if n < 6 { // too few for any bound
		return median, 0, math.Inf(1)
	}
	outside := int((float64(n) - 1.96*math.Sqrt(float64(n)) - 1) / 2) // on each side
	return median, x[outside], x[n-1-outside]
}
