package relay

import (
	"context"
	"errors"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
)

// The tests inside this package build single parts of a relay, with these collaborators. The tests of a whole relay use
// package scripted, which imports this package.

// completed returns o with the defaults that New gives its Target.
func completed(o Options) *Options {
	o.Target.complete()
	return &o
}

// purgedSource is a BinlogSource that tells only what it has purged. It is down if purged is nil.
type purgedSource struct {
	BinlogSource

	purged *gtid.Set
}

func (s purgedSource) Purged(context.Context, mysqlconn.Login, *gtid.Set) (*gtid.Set, error) {
	if s.purged == nil {
		return nil, errors.New("down")
	}
	return s.purged, nil
}

// polledSource only makes a relay poll.
type polledSource struct{ PollSource }

// clusterOf is a Cluster with the given topics.
type clusterOf struct{ Topics }

func (clusterOf) ID() string                                              { return "" }
func (clusterOf) RulePeriods(*checkpoint.Checkpoint) []cleanup.RulePeriod { return nil }

// deniedDeadLetters is a dead-letter topic that may not be written.
type deniedDeadLetters struct{ noDeadLetters }

func (deniedDeadLetters) MissingACLs(context.Context, int) (problem.Steps, bool) { return nil, true }
