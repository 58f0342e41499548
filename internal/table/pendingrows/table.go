package pendingrows

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

const (
	// busyInterval is the pause between two polls of a table that has new rows each time.
	busyInterval = 5 * time.Millisecond
	// maxScanDelay bounds the pause that a slow scan earns.
	maxScanDelay = 5 * time.Second
	// blockedLimit is how long another worker may hold one row before the relay is not ready.
	blockedLimit = time.Minute
)

// table is the polling state of one table. All but outdated and repeats belongs to the goroutine that calls Next.
type table struct {
	scanResult // of the last scan, less the rows that were claimed since

	name             binlog.TableName
	layout           *layout        // nil until it is described
	described        *catalog.Table // its last known definition; may be nil
	binding          *router.Binding
	indexProblem     *problem.Problem // about its index, or nil
	failedDefinition *string          // its definition after the last attempt, if that failed; see failsAgain
	halt             error            // why it cannot be polled; nil if it can, or is only locked
	vacant           bool             // it cannot be polled, but has no rows

	announcedOn      *conn            // holds all the table's locks
	rivalsCheckedAt  time.Time        // when they were last requested
	rival            rival            // as last seen
	unknownRows      *problem.Problem // the rows in an unknown state, or nil
	nextUnknownCheck time.Time        // of them

	claimed     map[rowscan.RowID]*Claim
	contended   map[rowscan.RowID]bool // could not be claimed since a queue was last finished
	queueCut    bool                   // contention has shortened the queue
	printedUpTo json.RawMessage        // read-only runs: rows up to here count as printed
	batchSize   int

	scanDelay     time.Duration // after the queue is finished
	nextScan      time.Time
	reachedEnd    bool          // a scan has reached the end
	caughtUp      bool          // at least once
	caughtUpAt    time.Time     // every row that was due by then has been claimed
	avoidedSince  time.Time     // caughtUpAt when that last included the avoided rows; zero if it does
	heldAtCatchUp int           // the rows that were held back at caughtUpAt
	blockedBy     rowscan.RowID // the blocker of the last finished queue
	blockedSince  time.Time

	outdated atomic.Bool        // the writer's statements no longer fit
	draining map[recordKey]bool // see writer.republish; guarded by writer.mu
}

func newTable(name binlog.TableName) *table {
	return &table{
		name: name, claimed: map[rowscan.RowID]*Claim{}, contended: map[rowscan.RowID]bool{},
		draining: map[recordKey]bool{}, batchSize: 16, caughtUpAt: time.Now(),
	}
}

// open describes the table and verifies that it can be polled.
func (t *table) open(ctx context.Context, o *Options, c *conn, rules *router.Router) error {
	l, err := o.describe(ctx, c, t.name)
	if mysqlconn.TableDenied(err) {
		return problem.Wrap(err, problem.Do("check the table's name"), problem.GrantsStep())
	}
	if err != nil {
		return err
	}
	if err := l.checkPollable(); err != nil {
		return err
	}
	if t.binding, err = rules.Bind(l.byID.Layout()); err != nil {
		return err
	}
	if !o.ReadOnly {
		if err := c.UseImage(ctx, l.Policy.MinimalRowImage); err != nil {
			return err
		}
		if _, err := l.Check(ctx, c.Session); err != nil {
			return err
		}
	}
	l.irrelevant = l.irrelevantColumns(t.binding)
	t.layout, t.described = l, l.Described
	t.queue = nil
	t.indexProblem = nil
	if f := l.indexWarning(); f != nil {
		t.indexProblem = new(tableWarning(f))
	}
	return nil
}

// failsAgain records a failed attempt, and reports whether the one before it failed under the same definition. One
// failure proves nothing: describing a table takes several statements, and a migration can come between them.
func (t *table) failsAgain(ctx context.Context, c *conn) bool {
	now, _ := definition(ctx, c, t.name) // empty for a table that is missing or denied
	again := t.failedDefinition != nil && *t.failedDefinition == now
	t.failedDefinition = &now
	return again
}

// dropForgottenClaims must precede the read view of a scan, which could otherwise show a forgotten row as unpublished.
func (t *table) dropForgottenClaims() {
	maps.DeleteFunc(t.claimed, func(_ rowscan.RowID, c *Claim) bool { return c.forgotten.Load() })
}

// startQueue starts a new queue.
func (t *table) startQueue(r scanResult, interval time.Duration) {
	t.scanResult, t.queueCut = r, false
	switch took := time.Since(r.started); {
	case len(r.queue) == 0:
		t.scanDelay = max(min(2*t.scanDelay+busyInterval, interval), min(4*took, maxScanDelay))
	case r.hasMore:
		t.scanDelay = 0
	default:
		t.scanDelay = max(busyInterval, min(took, maxScanDelay))
	}
}

// cutQueue ends the queue before the first of its leading ids that was not obtained, and reports whether there is one.
func (t *table) cutQueue(ids []rowscan.RowID, obtained []Row) (cut bool) {
	for i, id := range ids {
		if len(obtained) > 0 && obtained[0].Claim.id == id { // both are in the same order
			obtained = obtained[1:]
			continue
		}
		t.queue = t.queue[:min(i, len(t.queue))]
		t.contended[id] = true
		t.queueCut, cut = true, true
	}
	return cut
}

// finishQueue schedules the next scan.
func (t *table) finishQueue() {
	t.queue = nil
	if t.queueCut && len(t.contended) < scanRows {
		return // scan again at once, around the contended rows
	}
	clear(t.contended)
	complete := !t.hasMore && !t.queueCut
	t.reachedEnd = t.reachedEnd || complete
	if t.blocker != t.blockedBy {
		t.blockedBy, t.blockedSince = t.blocker, t.started
	}
	if complete && t.blocker == "" && !t.awaitsDisowned && len(t.stillDraining) == 0 {
		t.avoidedSince = cmp.Or(t.avoidedSince, t.caughtUpAt)
		if len(t.avoided) == 0 {
			t.avoidedSince = time.Time{}
		}
		t.caughtUp = true
		t.caughtUpAt = t.started
		t.heldAtCatchUp = t.held
	}
	t.nextScan = time.Now().Add(t.scanDelay)
}

// blockedReason returns why due rows of the table are not being published, or "".
func (t *table) blockedReason() string {
	switch {
	case t.tooManyBlocked:
		return fmt.Sprintf("table %s has so many delayed keys that the relay cannot reach the rows after them; "+
			"increase limits.buffer", t.name)
	case t.blockedBy != "" && time.Since(t.blockedSince) > blockedLimit:
		return fmt.Sprintf("row %s of %s has been locked or leased elsewhere, or unreadable, since %s, "+
			"so later rows with its key are waiting; stop the other worker or transaction, and check poll.time_zone",
			t.blockedBy, t.name, t.blockedSince.UTC().Format(time.RFC3339))
	}
	return ""
}
