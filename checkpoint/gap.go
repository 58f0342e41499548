package checkpoint

import (
	"time"

	"outbox-relay/binlog/gtid"
)

// Gap describes rows that a start or a change of rules may have left without a publisher. A gap stays in the checkpoint
// until the relay has either ruled out a loss or recorded a possible loss. See package gaps.
type Gap struct {
	Cause GapCause `json:"cause"`
	// Tables are the tables and patterns of the rows.
	Tables []string `json:"tables"`
	// After has the transactions before the rows, and Since is the commit time of the last of those transactions. Both
	// are zero if the gap has no known beginning.
	After *gtid.Set `json:"after,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Until is the latest commit time of the rows.
	Until time.Time `json:"until"`
	// NeedsSnapshot is set if a rule has moved before the snapshot of its table had finished.
	NeedsSnapshot bool `json:"needs_snapshot,omitempty"`
}

// GapCause says which rows belong to a Gap.
type GapCause string

// The values of GapCause.
const (
	GapDeleted GapCause = "deleted" // rows that were deleted before a snapshot could read them
	GapWaiting GapCause = "waiting" // rows that were waiting to be published when their rule was removed or narrowed
	GapMoved   GapCause = "moved"   // rows of a rule that has moved to another source, which has yet to continue
)
