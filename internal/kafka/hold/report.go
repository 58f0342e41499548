package hold

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"outbox-relay/internal/kafka/stall"
	"outbox-relay/router"
)

// Report is the state of a Holder at one moment. It is immutable.
type Report struct {
	Topics  map[string]TopicReport
	Spooled int   // records, of all topics
	Room    int64 // bytes that the disk can still take
	Err     error // why it has not taken the last record, or nil

	sink stall.Sink
}

// TopicReport describes a topic that is stalled or has held records.
type TopicReport struct {
	stall.Topic // its Records include those in the spool

	// Stalled is not set for a topic that has recovered and is being released.
	Stalled     bool
	SchemaErr   error
	SchemaSince time.Time
	SchemaRule  int32 // of a record that waits for the schema

	count  int32
	closed []bool // by lane
}

// Report returns the state as of the last Tend.
func (h *Holder) Report() *Report {
	r := &Report{Topics: map[string]TopicReport{}, sink: h.o.Sink}
	if h.Idle() {
		return r
	}
	r.Room, r.Err = h.spool.Room(), h.spool.Err()
	for _, s := range h.stalls {
		r.Topics[s.Name] = TopicReport{Topic: s, Stalled: true}
	}
	oldest := h.o.Ledger.oldestByTopic()
	for name, t := range h.topics {
		x := r.Topics[name]
		x.Name = name
		x.count = t.count
		x.SchemaErr = t.schemaErr
		x.SchemaSince = t.schemaSince
		if t.schemaErr != nil {
			x.Stalled = true
			x.Rejected = true
			x.Denied = true
			x.SchemaRule = t.rule
			x.OldestRow = cmp.Or(x.OldestRow, t.schemaRow) // a record in the sink is older than any held record
		}
		if at, ok := oldest[name]; ok {
			x.Oldest = at
		}
		for i := range t.lanes {
			l := &t.lanes[i]
			x.closed, x.Records, r.Spooled = append(x.closed, l.closed()), x.Records+l.queue.Len(), r.Spooled+l.queue.Len()
		}
		r.Topics[name] = x
	}
	return r
}

// Stalled reports whether any topic is.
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
	return t.closed != nil && t.closed[Lane(r.sink, rec, t.count)]
}

// HoldsSame reports whether Holds has the same results in both reports.
func (r *Report) HoldsSame(other *Report) bool {
	return maps.EqualFunc(r.Topics, other.Topics, func(a, b TopicReport) bool {
		return a.count == b.count && slices.Equal(a.closed, b.closed)
	})
}
