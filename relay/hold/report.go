package hold

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

// Report is the state of a Holder at one moment. It is immutable.
type Report struct {
	Topics  map[string]TopicReport
	Spooled int   // the records in the spool, of all topics
	Room    int64 // bytes that the disk can still take
	Err     error // why the last record could not be written to the disk, or nil

	sink sink.Isolator
}

// TopicReport describes a topic that is stalled or has held records.
type TopicReport struct {
	// Topic is the sink's description of the stall. Here, Records also counts the records in the spool, and Oldest comes
	// from the Ledger if the topic has held records.
	sink.StalledTopic

	// Stalled is not set for a topic that has recovered and is being released.
	Stalled     bool
	SchemaErr   error // why the topic's schema is unavailable, or nil
	SchemaSince time.Time
	SchemaRule  int32 // the rule of a record that waits for the schema

	partitionCount int32
	holding        []bool // the result of queue.holding, for each queue
}

// Report returns the current queues, together with the stalls that the sink reported at the last Tend.
func (h *Holder) Report() *Report {
	r := &Report{Topics: make(map[string]TopicReport, len(h.topics)), sink: h.opts.Sink}
	if h.Idle() {
		return r
	}

	r.Room, r.Err = h.spool.Room(), h.spool.Err()
	for _, s := range h.stalls {
		r.Topics[s.Name] = TopicReport{StalledTopic: s, Stalled: true}
	}

	oldest := h.opts.Ledger.oldestByTopic()
	for name, t := range h.topics {
		tr := r.Topics[name]
		tr.Name, tr.partitionCount = name, t.partitionCount
		tr.SchemaErr, tr.SchemaSince = t.schemaErr, t.schemaSince
		if t.schemaErr != nil {
			// The sink does not know of this stall, because the records never reach it. No record gets through without its
			// schema (Rejected), and no broker is to blame (Denied).
			tr.Stalled, tr.Rejected, tr.Denied = true, true, true
			tr.SchemaRule = t.rule
			tr.OldestRow = cmp.Or(tr.OldestRow, t.schemaRow) // a record in the sink is older than any held record
		}
		if at, ok := oldest[name]; ok {
			tr.Oldest = at
		}
		for i := range t.queues {
			q := &t.queues[i]
			tr.holding = append(tr.holding, q.holding())
			tr.Records += q.records.Len()
			r.Spooled += q.records.Len()
		}
		r.Topics[name] = tr
	}
	return r
}

// Stalled reports whether any topic is stalled.
func (r *Report) Stalled() bool {
	for _, t := range r.Topics {
		if t.Stalled {
			return true
		}
	}
	return false
}

// Holds is Holder.Holds at the time of the report.
func (r *Report) Holds(rec *router.Record) bool {
	t := r.Topics[rec.Topic]
	return t.holding != nil && t.holding[QueueIndex(r.sink, rec, t.partitionCount)]
}

// HoldsSame reports whether Holds has the same results in both reports.
func (r *Report) HoldsSame(other *Report) bool {
	return maps.EqualFunc(r.Topics, other.Topics, func(a, b TopicReport) bool {
		return a.partitionCount == b.partitionCount && slices.Equal(a.holding, b.holding)
	})
}
