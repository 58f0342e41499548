package relay

import (
	"context"
	"encoding/json"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/poll"
)

// Source is the MySQL server whose rows a relay publishes. Each Source is also a BinlogSource or a PollSource, which
// decides the relay's mode. Unless a method says otherwise, it blocks until the server responds or ctx ends.
type Source interface {
	// First returns where to start without a checkpoint. It is not called again once it has succeeded or a checkpoint
	// was loaded.
	First(ctx context.Context) (First, error)
	// AddedTables receives the tables that are new to the checkpoint, and returns those that need a snapshot. An error
	// ends Run.
	AddedTables(ctx context.Context, added []string) (read []string, err error)
}

// First holds the fields of a first start's checkpoint that come from the source.
type First struct {
	Position *gtid.Set
	Servers  json.RawMessage // see binlog.Hooks.Servers
	Origin   string
}

// BinlogSource is a Source whose binlog is read.
type BinlogSource interface {
	Source
	Snapshots
	Retention

	// OpenBinlog returns the reader of one session. It does not connect yet.
	OpenBinlog(start *gtid.Set, hooks binlog.Hooks, reg prometheus.Registerer) (binlog.TransactionReader, error)
}

// Snapshots is what the relay needs to publish the existing rows of a BinlogSource.
type Snapshots interface {
	// Latest returns the source's current position.
	Latest(ctx context.Context) (*gtid.Set, error)
	// TablesOf expands the patterns among names.
	TablesOf(ctx context.Context, names []string) ([]string, error)
	// OpenSnapshot returns a reader that continues after progress. position is the checkpoint's. See SnapshotRows.
	OpenSnapshot(progress *checkpoint.Snapshot, position *gtid.Set, beforeWait func()) (RowSource, error)
}

// Retention tells the relay which binlogs a BinlogSource still keeps.
type Retention interface {
	// Distance reports the headroom of a place on server. If the reader has not tried any server, server has no address,
	// and Distance must find the place's server itself.
	Distance(ctx context.Context, server mysqlconn.Login, at binlog.Place) (binlog.Kept, error)
	// Purged returns the transactions that neither a server nor its archive has. It may leave out those of from.
	Purged(ctx context.Context, server mysqlconn.Login, from *gtid.Set) (*gtid.Set, error)
}

// PollSource is a Source whose tables are polled.
type PollSource interface {
	Source

	// OpenPoller returns the poller of one session. It does not connect yet.
	OpenPoller(hooks poll.Hooks, reg prometheus.Registerer) (*poll.Poller, error)
}

// polls reports whether the relay is in poll mode. Otherwise it reads the binlog.
func (o *Options) polls() bool {
	_, ok := o.Source.(PollSource)
	return ok
}

// binlog returns the source of a relay that does not poll.
func (o *Options) binlog() BinlogSource { return o.Source.(BinlogSource) }
