package tracing

import (
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/instructions"
	"outbox-relay/internal/testkit/otlptest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

const (
	traceID = "0af7651916cd43dd8448eb211c80319c"
	spanID  = "b7ad6b7169203331"
	ids     = "-" + traceID + "-" + spanID + "-"
	parent  = "00" + ids + "01"
	secret  = "xSECRETx"
)

func TestMain(m *testing.M) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "OTEL_") {
			os.Unsetenv(name)
		}
	}
	m.Run()
}

func serve(t *testing.T, h http.Handler) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

func start(t *testing.T, endpoint string, log io.Writer) *Tracer {
	t.Helper()
	settings, err := Resolve(config.Tracing{Enabled: true, Endpoint: endpoint})
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(settings.URL, "://127.0.0.1:") {
		t.Fatalf("%s is not this test's receiver", settings.URL)
	}
	tracer, err := Start(Options{
		Settings: settings, Version: "v1", Sources: 1,
		Logger: slog.New(slog.NewTextHandler(log, nil)), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return tracer
}

// finish is Close without its time limit, which an overloaded machine could exceed.
func finish(t *Tracer) {
	close(t.closing)
	<-t.closed
}

func count(c prometheus.Counter) int {
	var m dto.Metric
	c.Write(&m)
	return int(m.Counter.GetValue())
}

var table = &event.Table{Columns: []event.Column{{Name: "TracingSpanContext", Type: event.ColumnBlob, Collation: 255}}}

// input returns a row and its record. headers are pairs of name and value, and an empty column is NULL.
func input(column string, headers ...string) (*binlog.Row, *router.Record) {
	row := &binlog.Row{Table: table, Cells: []event.Cell{{State: event.CellNull}}}
	if column != "" {
		row.Cells[0] = event.Cell{State: event.CellValue, Raw: []byte(column)}
	}
	rec := &router.Record{Table: "shop.outbox", ID: []byte("7\xff"), Position: []byte("gtid#0")}
	for i := 0; i < len(headers); i += 2 {
		rec.Headers = append(rec.Headers, router.Header{Key: headers[i], Value: []byte(headers[i+1])})
	}
	return row, rec
}

// deliver passes n sampled rows through a tracer.
func deliver(t *Tracer, n int) {
	row, rec := input(parent)
	trace, o := string(t.Sampler().Sample(row, rec, 1)), t.Observer("orders")
	for range n {
		o.Appended(publisher.Appended{Trace: trace, Topic: "t"})
	}
	o.Delivered()
}

func TestWhichRowsGetASpan(t *testing.T) {
	type want struct {
		spans, malformed int
		state            string
	}
	span, none, bad := want{spans: 1}, want{}, want{malformed: 1}
	withState := want{spans: 1, state: "a=1,b=2"}
	h := func(value string) []string { return []string{"traceparent", value} }
	for name, c := range map[string]struct {
		column  string
		headers []string
		want    want
	}{
		"sampled":              {"", h(parent), span},
		"random flag":          {"", h("00" + ids + "03"), span},
		"unknown flags":        {"", h("00" + ids + "f1"), span},
		"later version":        {"", h("01" + ids + "01-more"), span},
		"quoted":               {"", h(`"` + parent + `"`), span},
		"capitals in the name": {"", []string{"Traceparent", parent}, span},
		"CloudEvents":          {"", []string{"ce_traceparent", parent, "ce_tracestate", "a=1,b=2"}, withState},
		"bad state":            {"", append(h(parent), "tracestate", "\xff=="), span},
		"huge state":           {"", append(h(parent), "tracestate", strings.Repeat("a=1,", 20_000)), span},
		"last header wins":     {"", append(h("x"), h(parent)...), span},
		"unsampled":            {"", h("00" + ids + "00"), none},
		"header before column": {parent, h("00" + ids + "02"), none},
		"nothing":              {"", nil, none},
		"empty header":         {"", h(""), none},
		"short":                {"", h(parent[:54]), bad},
		"long":                 {"", h(parent + "-1"), bad},
		"version ff":           {"", h("ff" + ids + "01"), bad},
		"upper case":           {"", h(strings.ToUpper(parent)), bad},
		"zero trace":           {"", h(strings.Replace(parent, traceID, strings.Repeat("0", 32), 1)), bad},
		"zero span":            {"", h(strings.Replace(parent, spanID, strings.Repeat("0", 16), 1)), bad},
		"bare column":          {parent, h(""), span},
		"properties":           {"#Tue\r\ntracestate=a\\=1,b\\=2\r\ntraceparent = " + parent + "\r\n", nil, withState},
		"unsampled value":      {"00" + ids + "00", nil, none},
		"unsampled property":   {"#Tue\ntracestate=a\ntraceparent=00" + ids + "00\n", nil, none},
		"sampled property":     {"#traceparent=00" + ids + "00\ntraceparent=" + parent, nil, span},
		"cut property":         {"#Tue Jan 02\ntraceparent=" + parent[:54] + "\n", nil, bad},
		"only a comment":       {"#traceparent=" + parent + "\n", nil, none},
		"another propagator":   {"uber-trace-id=1\\:2\\:0\\:1\n", nil, none},
		"JSON column": {
			`{"a": "traceparent", "tracestate": "a=1,b=2", "traceparent": "` + parent + `"}`, nil, withState,
		},
		"JSON without a parent": {`{"x-traceparent": "` + parent + `", "traceparent": null}`, nil, none},
		"JSON null":             {"null", nil, none},
		"cut JSON":              {`{"traceparent": "`, nil, none},
		"bad property":          {"traceparent=x", nil, bad},
		"bad column":            {"x", nil, bad},
		"huge column":           {strings.Repeat("#", 1<<20), nil, bad},
	} {
		t.Run(name, func(t *testing.T) {
			var receiver otlptest.Receiver
			tracer := start(t, serve(t, &receiver), t.Output())
			row, rec := input(c.column, c.headers...)
			if trace := tracer.Sampler().Sample(row, rec, time.Now().Add(time.Hour).UnixMicro()); trace != nil {
				o := tracer.Observer("orders")
				o.Appended(publisher.Appended{Trace: string(trace), Topic: "t", Offset: -1})
				o.Delivered()
			}
			finish(tracer)
			got := want{spans: len(receiver.Spans()), malformed: count(tracer.malformed)}
			for _, s := range receiver.Spans() {
				got.state = s.TraceState
				if s.TraceID != traceID || s.ParentID != spanID || !s.Start.Equal(s.End) ||
					s.Attributes["messaging.message.id"] != "7\uFFFD" || s.Attributes["messaging.kafka.offset"] != "" {
					t.Errorf("wrong span: %+v", s)
				}
			}
			if got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestUnsampledRowsAllocateNothing(t *testing.T) {
	tracer := start(t, serve(t, new(otlptest.Receiver)), t.Output())
	defer tracer.Close()
	sampler, p := tracer.Sampler(), "00"+ids+"00"
	for _, c := range [][]string{{""}, {"", "traceparent", p}, {"#date\ntraceparent=" + p + "\n"}} {
		row, rec := input(c[0], c[1:]...)
		if n := testing.AllocsPerRun(100, func() { sampler.Sample(row, rec, 1) }); n > 0 {
			t.Errorf("%q: %v allocations", c, n)
		}
	}
}

// BenchmarkUnsampled measures all that tracing does for a row that gets no span.
func BenchmarkUnsampled(b *testing.B) {
	p := "00" + ids + "00"
	for name, c := range map[string][]string{
		"header": {"", "id", "7", "traceparent", p, router.PositionHeader, "gtid#0"},
		"column": {"#Tue Jan 02 03:04:05 UTC 2024\ntraceparent=" + p + "\n", "id", "7", router.PositionHeader, "gtid#0"},
		"value":  {p, "id", "7", router.PositionHeader, "gtid#0"},
		"json":   {`{"traceparent": "` + p + `"}`, "id", "7", router.PositionHeader, "gtid#0"},
	} {
		b.Run(name, func(b *testing.B) {
			sampler := (&Tracer{settings: &Settings{column: defaultColumn}}).Sampler()
			row, rec := input(c[0], c[1:]...)
			for b.Loop() {
				sampler.Sample(row, rec, 1)
			}
		})
	}
}

func TestInstructionsOfAnUnsampledRow(t *testing.T) {
	instructions.Check(t,
		instructions.Bound{Benchmark: "BenchmarkUnsampled/header", Most: 220},
		instructions.Bound{Benchmark: "BenchmarkUnsampled/column", Most: 360})
}

func TestAStructuredCloudEventGetsASpan(t *testing.T) {
	sampler := (&Tracer{settings: &Settings{column: defaultColumn}}).Sampler()
	context := `"traceparent":"` + parent + `","tracestate":"a=1"`
	for value, want := range map[string]bool{
		`{"specversion":"1.0","id":"7",` + context + `,"data":{}}`: true,
		`{"specversion":"1.0","id":"7","data":{` + context + `}}`:  false,
		`{` + context + `}`: false,
	} {
		row, rec := input("")
		rec.Value = []byte(value)
		trace := sampler.Sample(row, rec, 1)
		if (trace != nil) != want {
			t.Errorf("%s has the trace %q", value, trace)
		} else if want {
			if n := decodeNote(string(trace)); n.parent != parent || n.state != "a=1" {
				t.Errorf("%s has the note %+v", value, n)
			}
		}
	}
}

func TestAPartialSuccessFailsOnlyTheRejectedSpans(t *testing.T) {
	for _, lost := range []int{0, 1} {
		var log sandbox.Buffer
		var once sync.Once
		tracer := start(t, serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			n := 0
			once.Do(func() { n = lost })
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"partialSuccess": {"rejectedSpans": "%d", "errorMessage": "old spans"}}`, n)
		})), &log)
		deliver(tracer, 5)
		finish(tracer)
		exported, failed, err := count(tracer.exported), count(tracer.failed), tracer.settings.Check(t.Context())
		if exported != 5-lost || failed != lost || err != nil || strings.Contains(log.String(), "old spans") != (lost > 0) {
			t.Errorf("%d rejected: %d exported, %d failed, check: %v, log: %s", lost, exported, failed, err, log.String())
		}
	}
}

func TestCheckDoesNotTakeAWebPageForAReceiver(t *testing.T) {
	s := Settings{URL: serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<!doctype html>", strings.Repeat("<p>Search traces", 50))
	}))}
	if err := s.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "not OTLP") {
		t.Errorf("got %v", err)
	}
}

func TestACertificateVariableSuitsBothSchemes(t *testing.T) {
	var receiver otlptest.Receiver
	secure := httptest.NewTLSServer(&receiver)
	defer secure.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	if err := os.WriteFile(ca, text, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", ca)
	for _, endpoint := range []string{secure.URL, serve(t, &receiver)} {
		tracer := start(t, endpoint, t.Output())
		deliver(tracer, 1)
		finish(tracer)
	}
	if n := len(receiver.Spans()); n != 2 {
		t.Errorf("got %d spans, want 2", n)
	}
}

func TestAnUncommittedRecordGetsNoSpan(t *testing.T) {
	var receiver otlptest.Receiver
	tracer := start(t, serve(t, &receiver), t.Output())
	row, rec := input(parent)
	tracer.Observer("orders").Appended(publisher.Appended{Trace: string(tracer.Sampler().Sample(row, rec, 1))})
	deliver(tracer, 1) // the next session publishes it again
	finish(tracer)
	if spans := receiver.Spans(); len(spans) != 1 {
		t.Errorf("got %d spans, want 1", len(spans))
	}
}

func TestAFrozenReceiverBlocksNeitherRowsNorTheStop(t *testing.T) {
	thaw := make(chan struct{})
	defer close(thaw)
	tracer := start(t, serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-thaw })), t.Output())
	deliver(tracer, queueSize+1)
	deliver(tracer, queueSize)
	tracer.Close()
	if dropped, failed := count(tracer.dropped), count(tracer.failed); dropped < queueSize/2 || failed == 0 {
		t.Errorf("%d spans were dropped and %d failed", dropped, failed)
	}
}

func TestVariablesApplyAndTheirSecretsStayOutOfErrors(t *testing.T) {
	var receiver otlptest.Receiver
	url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		if user == "me" && password == secret+"1" && r.Header.Get("Token") == "Key "+secret+"2" {
			receiver.ServeHTTP(w, r)
		} else {
			http.Error(w, fmt.Sprint(r.Header, password), http.StatusUnauthorized)
		}
	}))
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", strings.Replace(url, "//", "//me:"+secret+"1@", 1))
	t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", secret) // invalid, but overridden
	t.Setenv("OTEL_SERVICE_NAME", "shop-relay")
	var log sandbox.Buffer
	for _, token := range []string{"2", "3"} {
		t.Setenv("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "token=Key%20"+secret+token)
		tracer := start(t, "", &log)
		deliver(tracer, 3)
		finish(tracer)
		err := tracer.settings.Check(t.Context())
		fmt.Fprintln(&log, err)
		if good := token == "2"; (err == nil) != good || (count(tracer.exported) == 3) != good ||
			(count(tracer.failed) == 3) == good {
			t.Errorf("token %s: %v, %d exported, %d failed", token, err, count(tracer.exported), count(tracer.failed))
		}
	}
	if spans := receiver.Spans(); len(spans) != 3 || spans[0].Attributes["service.name"] != "shop-relay" {
		t.Errorf("wrong spans: %+v", spans)
	}
	if text := log.String(); strings.Contains(text, secret) || strings.Contains(text, "bWU6") ||
		!strings.Contains(text, "cannot export spans") || !strings.Contains(text, "401") {
		t.Errorf("the log has a secret, or lacks the failure:\n%s", text)
	}
}

// Resolve contacts nothing.
func TestResolve(t *testing.T) {
	const otlp = "OTEL_EXPORTER_OTLP_"
	for _, c := range []struct{ sets, variable, want string }{
		{"", otlp + "ENDPOINT=http://c", "off"},
		{"endpoint=http://c:4318", "", "http://c:4318/v1/traces"},
		{"endpoint=HTTPS://c/otlp/", otlp + "TRACES_ENDPOINT=http://d", "https://c/otlp/v1/traces"},
		{"endpoint=http://c/v1/traces", otlp + "PROTOCOL=grpc", "http://c/v1/traces"},
		{"endpoint=http://me:" + secret + "@c", "", "http://c/v1/traces"},
		{"endpoint=http://c enabled=false", "", "off"},
		{"endpoint=http://c", "OTEL_SDK_DISABLED=TRUE", "off"},
		{"endpoint=http://c", "OTEL_TRACES_EXPORTER=none", "off"},
		{"enabled=true", otlp + "ENDPOINT=http://c/base", "http://c/base/v1/traces"},
		{"enabled=true", otlp + "TRACES_ENDPOINT=http://c/own", "http://c/own"},
		{"enabled=true", otlp + "PROTOCOL=grpc", otlp + "PROTOCOL is grpc"},
		{"enabled=true", otlp + "ENDPOINT=me:" + secret + "@c:4318", otlp + "ENDPOINT is not an HTTP URL"},
		{"endpoint=c:4318", "", "the endpoint is not an HTTP URL"},
		{"endpoint=http://me:1/" + secret + "@c", "", "the endpoint is not an HTTP URL"},
		{"endpoint=http://me:a@" + secret + "@c?key=" + secret, "", "the endpoint has a query"},
		{"endpoint=http://c", otlp + "HEADERS=a=b,Bearer " + secret, "entry 2 of " + otlp + "HEADERS"},
		{"endpoint=http://c", otlp + "HEADERS=a=b%0A" + secret, "entry 1 of " + otlp + "HEADERS"},
	} {
		t.Run(c.want, func(t *testing.T) {
			if name, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(name, value)
			}
			sets := []string{"tables[0].table=a.b", "source.address=db", "source.user=u", "kafka.brokers=k:9092"}
			for set := range strings.FieldsSeq(c.sets) {
				sets = append(sets, "tracing."+set)
			}
			cfg, err := config.Load(config.Options{Sets: sets, Search: []string{}})
			if err != nil {
				t.Fatal(err)
			}
			got := "off"
			if s, err := Resolve(cfg.Tracing); err != nil {
				got = err.Error()
			} else if s != nil {
				got = s.URL
			}
			if printed := string(config.Print(cfg)); !strings.HasPrefix(got, c.want) || strings.Contains(got+printed, secret) {
				t.Errorf("got %q, want %q and no secret in:\n%s", got, c.want, printed)
			}
		})
	}
}
