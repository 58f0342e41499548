package hold

import (
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/sink"
)

// The methods in this file tell the relay's status and its binlog reader about a Sink. They take no lock that the pump
// holds, and are safe for concurrent use.

// Report returns the state of the held records at the last Refresh or Trim. The caller must not change it.
func (h *Sink) Report() *Report { return h.report.Load() }

// SpoolErr returns why the spool has refused the pump's latest record, or nil if it has not.
func (h *Sink) SpoolErr() error { return h.lastEnqueue.Load().spoolErr }

// BufferFull reports whether the real sink had no room for the pump's latest record.
func (h *Sink) BufferFull() bool { return h.lastEnqueue.Load().bufferFull }

// ReserveSpool implements binlog.Hooks.ReserveSpool, so that the reader and the held rows share Config.Spool.
func (h *Sink) ReserveSpool(size int64) bool { return h.budget.Reserve(size) }

// ReaderWaits is true from the moment that ReserveSpool has refused a transaction until the held rows use no more disk
// space.
func (h *Sink) ReaderWaits() bool { return h.budget.Refused() }

// AwaitsAnySchema reports whether a topic is waiting for its schema.
func (h *Sink) AwaitsAnySchema() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(h.Report().Topics)),
		func(t TopicReport) bool { return t.SchemaErr != nil })
}

// AddWaitsToStats adds the held records, and the topics whose schema is unavailable, to stats.
func (h *Sink) AddWaitsToStats(stats *sink.Stats) {
	report := h.report.Load()
	stats.Records += report.Spooled
	// The age of the oldest held record comes from the Ledger. While it has any record, stats counts at least one,
	// whatever the report says.
	if oldest, ok := h.opts.Ledger.Oldest(); ok {
		stats.Records, stats.OldestAge = max(stats.Records, 1), max(stats.OldestAge, time.Since(oldest))
	}

	for _, name := range slices.Sorted(maps.Keys(report.Topics)) {
		if t := report.Topics[name]; t.SchemaErr != nil {
			stats.AddSchemaWait(name, t.SchemaSince, t.SchemaErr)
		}
	}
}
