package relay

import (
	"errors"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
)

// stalledSink reports its topics as stalled.
type stalledSink struct {
	sink.Isolator

	topics []sink.StalledTopic
}

func (s stalledSink) Stalls() []sink.StalledTopic { return s.topics }

func connectedSource() binlog.Status {
	return binlog.Status{Connected: true, Login: mysqlconn.Login{Address: "db1:3306"}}
}

// While no broker responds, rows stay in flight and never reach the spool.
func TestRowsInFlightCanBeTheOnlyCopy(t *testing.T) {
	down := []sink.StalledTopic{{Name: "orders", Records: 1}}
	for name, c := range map[string]struct {
		stalled  []sink.StalledTopic
		purged   *gtid.Set
		snapshot bool
		want     error
	}{
		"their binlog is purged":    {down, readThrough(11), false, errWaitingRowsPurged},
		"earlier ones are purged":   {down, readThrough(10), false, nil},
		"Kafka is taking them":      {nil, readThrough(11), false, nil},
		"a snapshot can read again": {down, readThrough(11), true, nil},
	} {
		tracker := checkpoint.NewTracker(readThrough(10))
		if c.snapshot {
			tracker.Snapshot(&checkpoint.Snapshot{})
			tracker.Published(tracker.BeginRows(100), 1)
		} else {
			tracker.Published(tracker.Begin(checkpoint.Transaction{Ranges: committedAt(11, 100).Ranges}), 1)
		}
		s := &stalls{
			opts:    &Options{Source: purgedSource{purged: c.purged}},
			tracker: tracker, held: hold.NewLedger(tracker, "", nil),
			saved: &savedState{set: readThrough(10)}, binlogRetention: &headroomWatch{},
			hooks: stallHooks{sourceStatus: connectedSource}, sink: stalledSink{topics: c.stalled},
		}
		r := &Relay{session: &session{opts: s.opts, stalls: s}}
		if err := r.CanRestart(t.Context()); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
