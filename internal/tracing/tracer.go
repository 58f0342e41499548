// Package tracing exports a span for each published row whose trace is sampled.
//
// A [Sampler] on the pump's goroutine notes the parent and the start in router.Record.Trace. The note travels with the
// record, so the in-flight buffer bounds its memory, and a record that is dropped leaves nothing behind. The
// publisher's observer adds the partition, the offset and the end, and queues the result. Only the [Tracer]'s own
// goroutine calls the SDK, so only it can wait for the receiver. When the queue is full, spans are dropped and counted.
package tracing

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"outbox-relay/internal/kafka/publisher"
)

const (
	// queueSize bounds the spans that wait for export. As many again may wait for Kafka transactions to commit.
	queueSize = 25_000
	// Memory is about what those spans and the SDK's batch need, in bytes.
	Memory = 20 << 20
	// closeTimeout is how long Close exports the remaining spans.
	closeTimeout = 2 * time.Second
)

// Options configure a [Tracer]. All are required.
type Options struct {
	Settings   *Settings
	Version    string // of the relay
	Sources    int    // how many relays share the Tracer
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Tracer exports the spans of all relays of a process. It is safe for concurrent use.
type Tracer struct {
	settings *Settings
	log      *slog.Logger
	maxHeld  int // for each observer
	queue    chan *delivery

	closing, closed chan struct{}
	abandoned       context.Context // ends when Close stops waiting for the receiver
	abandon         context.CancelFunc

	exported, failed, dropped, malformed prometheus.Counter
}

// delivery is a span that waits for export.
type delivery struct {
	publisher.Appended
	relay string
	end   time.Time
}

// Start starts a Tracer without contacting the receiver. The caller must Close it.
func Start(o Options) (*Tracer, error) {
	redirectSDKLogs(o.Logger)
	ctx := context.Background()
	exporter, err := otlptracehttp.New(ctx, o.Settings.clientOptions()...)
	if err != nil {
		return nil, fmt.Errorf("tracing: %w", err)
	}
	metrics := promauto.With(o.Registerer)
	spans := metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "outbox_relay_spans_total",
		Help: "Spans by result: exported, failed (the receiver did not accept them) or dropped (the queue was full).",
	}, []string{"result"})
	t := &Tracer{
		settings: o.Settings, log: o.Logger, maxHeld: queueSize / o.Sources, queue: make(chan *delivery, queueSize),
		closing: make(chan struct{}), closed: make(chan struct{}),
		exported: spans.WithLabelValues("exported"), failed: spans.WithLabelValues("failed"),
		dropped: spans.WithLabelValues("dropped"),
		malformed: metrics.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_malformed_trace_contexts_total",
			Help: "Rows that got no span because their traceparent is invalid.",
		}),
	}
	t.abandoned, t.abandon = context.WithCancel(ctx)
	// The provider reads the same variables, and logs their errors.
	service, _ := resource.New(ctx, resource.WithTelemetrySDK(),
		resource.WithAttributes(semconv.ServiceName("outbox-relay"), semconv.ServiceVersion(o.Version)),
		resource.WithFromEnv())
	// The SDK's queue blocks instead of dropping, because it does not report what it drops.
	go t.run(sdktrace.NewTracerProvider(sdktrace.WithResource(service), sdktrace.WithBatcher(
		&countingExporter{SpanExporter: exporter, tracer: t}, sdktrace.WithBlocking(), sdktrace.WithMaxQueueSize(256))))
	return t, nil
}

// Close exports the remaining spans, for at most two seconds. Call it once.
func (t *Tracer) Close() {
	defer t.abandon()
	defer time.AfterFunc(closeTimeout, t.abandon).Stop()
	close(t.closing)
	<-t.closed
}

func (t *Tracer) run(provider *sdktrace.TracerProvider) {
	defer close(t.closed)
	tracer := provider.Tracer("outbox-relay", trace.WithSchemaURL(semconv.SchemaURL))
	for {
		select {
		case d := <-t.queue:
			d.record(tracer)
		case <-t.closing:
			if len(t.queue) == 0 || t.abandoned.Err() != nil {
				_ = provider.Shutdown(context.Background()) // the exporter has logged any error
				return
			}
		}
	}
}

// record passes the span to the SDK. It blocks while the SDK's queue is full.
func (d *delivery) record(tracer trace.Tracer) {
	n := decodeNote(d.Trace)
	// The SDK refuses flags that it does not know, so keep only those that it does: sampled and random.
	flags := "01"
	if hexValue[n.parent[54]]&2 != 0 {
		flags = "03"
	}
	parent := propagation.TraceContext{}.Extract(context.Background(),
		propagation.MapCarrier{"traceparent": "00" + n.parent[2:53] + flags, "tracestate": n.state})
	attributes := append(make([]attribute.KeyValue, 0, 11),
		semconv.MessagingSystemKafka, semconv.MessagingOperationTypeSend, semconv.MessagingOperationName("send"),
		semconv.MessagingDestinationName(d.Topic), semconv.MessagingDestinationPartitionID(strconv.Itoa(int(d.Partition))),
		attribute.String("outbox_relay.name", d.relay), attribute.String("outbox_relay.table", n.table),
		attribute.String("outbox_relay.position", n.position))
	if d.Offset >= 0 {
		attributes = append(attributes, semconv.MessagingKafkaOffsetKey.Int64(d.Offset))
	}
	if n.id != "" {
		attributes = append(attributes, semconv.MessagingMessageID(n.id))
	}
	if n.start.After(d.end) { // MySQL's clock is ahead
		n.start = d.end
	}
	_, span := tracer.Start(parent, "send "+d.Topic,
		trace.WithSpanKind(trace.SpanKindProducer), trace.WithTimestamp(n.start), trace.WithAttributes(attributes...))
	if d.Poison != "" {
		span.SetAttributes(semconv.ErrorTypeKey.String(strings.ToValidUTF8(d.Poison, "")))
		span.SetStatus(codes.Error, "the row became a dead letter")
	}
	span.End(trace.WithTimestamp(d.end))
}
