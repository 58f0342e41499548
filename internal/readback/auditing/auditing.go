// Package auditing declares how a relay and its audit talk to each other. It is separate from package audit, so that
// the engine does not depend on the code that reads Kafka.
package auditing

import (
	"context"
	"encoding/json"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
	"outbox-relay/internal/table/rulehistory"
)

// Hooks connect an Auditor to its session. The functions are safe for concurrent use and do not block.
type Hooks struct {
	// Allowed reports whether the relay holds the leader lease and is not paused.
	Allowed func() bool
	// Done reports whether the relay is done with some transactions or, if it polls, with the rows due at a time.
	Done func(transactions *gtid.Set, at time.Time) bool
	// ReplicaDelay returns how far the relay's server is behind its own source.
	ReplicaDelay func() time.Duration
	Losses       func() loss.List
	Lost         func(loss.Loss)
	// Settled removes a possible loss whose rows are all in Kafka.
	Settled func(id string)
	// Updated returns the rows that the relay names because of an UPDATE. It may be nil.
	Updated func() rowlist.List
	// Save asks for a checkpoint, because State has changed.
	Save func()
	// RuleHistory is Checkpoint.RuleHistory at the start of the session.
	RuleHistory string
	// Renames returns the renames that the session knows. It may be nil.
	Renames func() rulehistory.Renames
	// Forgotten, if not nil, has the GTIDs that a skip has just removed from the position. They may now be those of
	// other transactions.
	Forgotten *gtid.Set
	// Servers returns what the relay's reader knows of servers, like Checkpoint.Servers at an empty position.
	// It may be nil.
	Servers func() json.RawMessage
}

// Auditor reads the rows of one session back from Kafka. Only Run blocks, and all methods are safe for concurrent use.
type Auditor interface {
	prometheus.Collector
	afterpublish.AuditProgress

	Run(ctx context.Context)
	// State returns the value of Checkpoint.Audit.
	State() json.RawMessage
	// Skipped tells the audit of a row that was left out on purpose. Call it before a checkpoint can pass that row.
	Skipped(position string)
	Status() status.Audit
	// DismissUnknown ends the warning about rows that could not be verified if it has that id, and reports whether it had.
	DismissUnknown(id string) bool
	// LossDismissed ends that warning for the rows that are part of l.
	LossDismissed(l loss.Loss)
}
