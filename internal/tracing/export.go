package tracing

import (
	"context"
	"errors"
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

const (
	checkTimeout = 5 * time.Second
	// maxEmptyResponse is more than a receiver says to a request without spans, and less than a web page, in bytes.
	maxEmptyResponse = 256
	// warnInterval is the least time between two warnings about failed exports.
	warnInterval = 10 * time.Minute
)

// Check sends a request without spans, and returns its error.
func (s *Settings) Check(ctx context.Context) error {
	redirectSDKLogs(slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	send := func(more ...otlptracehttp.Option) error {
		more = append(more, otlptracehttp.WithRetry(otlptracehttp.RetryConfig{}))
		client := otlptracehttp.NewClient(append(s.clientOptions(), more...)...)
		if err := client.Start(ctx); err != nil {
			return err
		}
		return client.UploadTraces(ctx, nil)
	}
	if err := send(); err != nil {
		if rejected(err, 1) == 0 {
			return nil
		}
		return s.printable(err)
	}
	// The SDK takes any 200 for success and hides the response, but it can limit the response's size.
	err := send(otlptracehttp.WithMaxResponseSize(maxEmptyResponse))
	if err != nil && strings.Contains(err.Error(), "too large") {
		return errors.New("the response is not OTLP; this may be a tracing UI or a login page")
	}
	return nil
}

// partialSuccess matches the error for a response that rejects some spans or only warns. The SDK hides its type.
var partialSuccess = regexp.MustCompile(`(?s)^[\w :]*OTLP partial success: .*\((\d{1,9}) spans rejected\)$`)

// rejected returns how many of the sent spans an export lost.
func rejected(err error, sent int) int {
	if err == nil {
		return 0
	}
	if m := partialSuccess.FindStringSubmatch(err.Error()); m != nil {
		n, _ := strconv.Atoi(m[1]) // at most nine digits
		return min(n, sent)
	}
	return sent
}

// countingExporter counts and logs the results of exports, so that none of their errors reaches the SDK's log.
type countingExporter struct {
	sdktrace.SpanExporter
	tracer   *Tracer
	warnedAt time.Time
}

func (e *countingExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	t := e.tracer
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.abandoned, cancel)()
	err := e.SpanExporter.ExportSpans(ctx, spans)
	lost := rejected(err, len(spans))
	t.exported.Add(float64(len(spans) - lost))
	t.failed.Add(float64(lost))
	if lost > 0 && time.Since(e.warnedAt) >= warnInterval {
		e.warnedAt = time.Now()
		t.log.Warn("cannot export spans; publishing continues", "url", t.settings.URL, "err", t.settings.printable(err))
	}
	return nil
}

// redirectSDKLogs replaces the SDK's own output, which is global.
func redirectSDKLogs(log *slog.Logger) {
	sink := sdkLog{log}
	otel.SetLogger(logr.New(sink))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { sink.Error(nil, err.Error()) }))
}

// sdkLog is a logr.LogSink. It keeps only the constant messages of errors, because their values may be secrets.
type sdkLog struct{ log *slog.Logger }

func (l sdkLog) Error(_ error, message string, _ ...any) {
	l.log.Warn("an OTEL_ variable is invalid and ignored", "step", message)
}

func (sdkLog) Init(logr.RuntimeInfo)            {}
func (sdkLog) Enabled(int) bool                 { return false }
func (sdkLog) Info(int, string, ...any)         {}
func (l sdkLog) WithValues(...any) logr.LogSink { return l }
func (l sdkLog) WithName(string) logr.LogSink   { return l }
