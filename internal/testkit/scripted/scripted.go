// Package scripted has collaborators of a relay.Relay whose answers a test sets, so that the engine can run on a fake
// clock. A function that is left nil gives a harmless answer.
package scripted

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/sink"
	"outbox-relay/relay"
	"outbox-relay/relay/standby"
)

// errUnknown is the answer of a source that cannot tell which binlogs it keeps.
var errUnknown = errors.New("not scripted")

// Source implements relay.BinlogSource. OpenSource is required.
type Source struct {
	FirstPosition  func(context.Context) (*gtid.Set, error)
	LatestPosition func(context.Context) (*gtid.Set, error)
	OpenSource     func(*gtid.Set, binlog.Hooks, prometheus.Registerer) (binlog.TransactionReader, error)
	OpenRows       func(from *checkpoint.Snapshot, position *gtid.Set, beforeWait func()) (relay.RowSource, error)
	Kept           func(context.Context, mysqlconn.Login, binlog.Place) (binlog.Kept, error)
	Gone           func(context.Context, mysqlconn.Login, *gtid.Set) (*gtid.Set, error)
}

// First calls FirstPosition.
func (s *Source) First(ctx context.Context) (first relay.First, err error) {
	if s.FirstPosition == nil {
		return relay.First{Position: new(gtid.Set)}, nil
	}
	first.Position, err = s.FirstPosition(ctx)
	return first, err
}

// AddedTables asks for no snapshot.
func (*Source) AddedTables(context.Context, []string) ([]string, error) { return nil, nil }

// TablesOf knows no patterns.
func (*Source) TablesOf(_ context.Context, names []string) ([]string, error) { return names, nil }

// Latest calls LatestPosition.
func (s *Source) Latest(ctx context.Context) (*gtid.Set, error) { return s.LatestPosition(ctx) }

// OpenBinlog calls OpenSource.
func (s *Source) OpenBinlog(
	start *gtid.Set, hooks binlog.Hooks, reg prometheus.Registerer,
) (binlog.TransactionReader, error) {
	return s.OpenSource(start, hooks, reg)
}

// OpenSnapshot calls OpenRows.
func (s *Source) OpenSnapshot(from *checkpoint.Snapshot, position *gtid.Set, wait func()) (relay.RowSource, error) {
	return s.OpenRows(from, position, wait)
}

// Distance calls Kept.
func (s *Source) Distance(ctx context.Context, server mysqlconn.Login, at binlog.Place) (binlog.Kept, error) {
	if s.Kept == nil {
		return binlog.Kept{}, errUnknown
	}
	return s.Kept(ctx, server, at)
}

// Purged calls Gone.
func (s *Source) Purged(ctx context.Context, server mysqlconn.Login, from *gtid.Set) (*gtid.Set, error) {
	if s.Gone == nil {
		return nil, errUnknown
	}
	return s.Gone(ctx, server, from)
}

// Output implements relay.Output. Both functions are required.
type Output struct {
	Store func() (checkpoint.Store, error)
	Sink  func(sink.Hooks, prometheus.Registerer) (sink.Sink, error)
}

// OpenStore calls Store.
func (o *Output) OpenStore() (checkpoint.Store, error) { return o.Store() }

// OpenSink calls Sink.
func (o *Output) OpenSink(_ checkpoint.Store, hooks sink.Hooks, reg prometheus.Registerer) (sink.Sink, error) {
	return o.Sink(hooks, reg)
}

// Audit implements relay.Audit.
type Audit func(state json.RawMessage, hooks auditing.Hooks) auditing.Auditor

// NewAuditor calls a.
func (a Audit) NewAuditor(state json.RawMessage, hooks auditing.Hooks) auditing.Auditor {
	return a(state, hooks)
}

// Probe implements standby.Checker, with a check that finds no obstacle.
type Probe func(context.Context) error

// Probe calls p.
func (p Probe) Probe(ctx context.Context, _ bool) error { return p(ctx) }

// Check finds no obstacle.
func (Probe) Check(context.Context) standby.Obstacle { return standby.Obstacle{} }

// StandbyStore implements standby.Store.
type StandbyStore struct {
	Load         func(context.Context) error
	StoredTables []string
}

// Peek calls Load.
func (s StandbyStore) Peek(ctx context.Context) error { return s.Load(ctx) }

// Tables returns StoredTables.
func (s StandbyStore) Tables(context.Context) ([]string, error) { return s.StoredTables, nil }

// LastSave knows of no save.
func (StandbyStore) LastSave() (string, time.Time) { return "", time.Time{} }
