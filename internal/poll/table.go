package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

const (
	// busyInterval is the pause between two polls of a table that has new rows each time.
	busyInterval = 5 * time.Millisecond
	// maxScanDelay bounds the pause after a slow scan.
	maxScanDelay = 5 * time.Second
	// blockedLimit is how long one row may be locked or leased by another worker before the relay is not ready.
	blockedLimit = time.Minute
)

// table is the polling state of one table. It belongs to the polling goroutine, except for its last two fields.
type table struct {
	scanResult // the result of the last scan; each claim removes its rows from the queue

	name             catalog.TableName
	layout           *layout        // nil until the table has been described, and after a failed poll
	described        *catalog.Table // the last known definition, kept to recognize a rename; may be nil
	binding          *router.Binding
	indexProblem     *problem.Problem // the warning about a missing index, or nil
	failedDefinition *string          // the definition at the last attempt, if that failed; see failsAgain
	halt             error            // why the table cannot be polled; nil if it can, or if the error is transient
	failsWhileEmpty  bool             // the table cannot be polled, but has no rows; see isEmptyPatternMatch

	announcedOn      *conn            // the connection that holds all of the table's user-level locks, if any
	rivalsCheckedAt  time.Time        // when those locks were last requested
	rival            rival            // as of rivalsCheckedAt
	unknownRows      *problem.Problem // the warning about rows in an unknown state, or nil
	nextUnknownCheck time.Time        // when to search for such rows again
	zone             zoneWatch
	wrongZone        *problem.Problem // the warning that the rows contradict the assumed time zone, or nil

	claimed        map[rowscan.RowID]*Claim // the rows that scans skip; see Claim.forgotten
	contended      map[rowscan.RowID]bool   // the rows that claims could not obtain; see shortenQueue
	queueShortened bool                     // shortenQueue has shortened the current queue
	printedUpTo    json.RawMessage          // in a read-only run, the sort key after which scans start
	batchSize      int                      // the number of rows in the next claim

	lastScan  *scanner  // the scan that can go on with the rows in ahead
	ahead     lookahead // the rows that the last query has listed beyond its page
	aheadRows int       // how many such rows the next query may list

	scanDelay  time.Duration // the pause between the end of the queue and the next scan
	nextScan   time.Time
	reachedEnd bool // a scan has reached the end of the table, and its queue was claimed

	// caughtUp is set when finishQueue finds that every due row has been claimed, apart from stalled rows. It stays set
	// while new rows arrive. It is cleared when rows may have been left behind: by Poller.Avoid, while the table's marks
	// fail, and when rows must be published again.
	caughtUp          bool
	caughtUpAt        time.Time     // every row that was due by then has been claimed
	stalledSince      time.Time     // caughtUpAt from before scans left stalled rows pending; zero if there are none
	heldBackAtCatchUp int           // the number of rows that were held back at caughtUpAt
	blockedBy         rowscan.RowID // the blocker of the last finished queue
	blockedSince      time.Time     // the start of the first scan that had this blocker

	outdated atomic.Bool        // set by the writer when the layout no longer fits the table
	draining map[recordKey]bool // see writer.republish; guarded by writer.mu
}

func newTable(name catalog.TableName) *table {
	return &table{
		name: name, claimed: map[rowscan.RowID]*Claim{}, contended: map[rowscan.RowID]bool{},
		draining: map[recordKey]bool{}, batchSize: 16, caughtUpAt: time.Now(),
	}
}

// open describes the table and verifies that it can be polled. It discards the queue.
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

	if l.witness == nil {
		t.zone = zoneWatch{}
	}
	l.irrelevant = l.irrelevantColumns(t.binding)
	t.layout, t.described = l, l.Described
	t.discardQueue()
	t.indexProblem = nil
	if f := l.indexWarning(); f != nil {
		t.indexProblem = new(tableWarning(f))
	}
	return nil
}

// failsAgain reports whether the previous attempt also failed, with the same table definition, and records this attempt
// for the next call. One failure proves nothing: describing a table takes several statements, and a migration can come
// between them.
func (t *table) failsAgain(ctx context.Context, c *conn) bool {
	now, _ := definition(ctx, c, t.name) // empty for a table that is missing or denied
	again := t.failedDefinition != nil && *t.failedDefinition == now
	t.failedDefinition = &now
	return again
}

// dropForgottenClaims lets scans list the rows of the claims that writer.Forget has ended. It must be called before a
// scan opens its read view, and never during the scan. A view that was opened before a row's mark still shows the row
// as unpublished. Only the entry in t.claimed then keeps the row from being published twice.
func (t *table) dropForgottenClaims() {
	maps.DeleteFunc(t.claimed, func(_ rowscan.RowID, c *Claim) bool { return c.forgotten.Load() })
}

// startQueue stores the result of a scan, and chooses the pause before the next scan. An idle table backs off to the
// poll interval. A slow scan lengthens the pause, to limit the load on the server, unless a backlog is waiting.
func (t *table) startQueue(r scanResult, interval time.Duration) {
	t.scanResult, t.queueShortened = r, false
	switch took := time.Since(r.started); {
	case len(r.queue) == 0:
		t.scanDelay = max(min(2*t.scanDelay+busyInterval, interval), min(4*took, maxScanDelay))
	case r.hasMore:
		t.scanDelay = 0
	default:
		t.scanDelay = max(busyInterval, min(took, maxScanDelay))
	}
}

// discardQueue forgets the rows that the last scan has listed, so that the next scan starts at the first row.
func (t *table) discardQueue() {
	t.queue = nil
	t.discardLookahead()
}

func (t *table) discardLookahead() {
	t.ahead.discard()
	t.lastScan, t.aheadRows = nil, 0
}

// shortenQueue compares the rows that a claim asked for, which are the head of the queue, with those that it obtained.
// It ends the queue before the first missing row, and reports whether a row was missing.
//
// For example, a claim asks for rows 1, 2 and 3, and row 2 is locked. The queue shrinks to row 1, because row 3 may
// have the key of row 2. The next scan treats row 2 as taken by another worker, and queues row 3 only if its key
// differs.
func (t *table) shortenQueue(ids []rowscan.RowID, obtained []Row) (shortened bool) {
	for i, id := range ids {
		if len(obtained) > 0 && obtained[0].Claim.id == id { // both are in the same order
			obtained = obtained[1:]
			continue
		}

		t.queue = t.queue[:min(i, len(t.queue))]
		t.discardLookahead()
		t.contended[id] = true
		t.queueShortened, shortened = true, true
	}
	return shortened
}

// finishQueue is called when the queue is empty. It records how far the table has caught up, and schedules the next
// scan.
func (t *table) finishQueue() {
	t.queue = nil
	if t.queueShortened && len(t.contended) < scanRows {
		return // scan again at once, to queue the rows that the contended rows do not block
	}

	clear(t.contended)
	complete := !t.hasMore && !t.queueShortened
	t.reachedEnd = t.reachedEnd || complete
	if t.blocker != t.blockedBy {
		t.blockedBy, t.blockedSince = t.blocker, t.started
	}

	// Delayed rows do not keep a table from catching up, because they are not due. Neither do the rows of stalled topics.
	// But stalledSince keeps the value that caughtUpAt had before the stall, so that the lag goes on growing.
	if complete && t.blocker == "" && !t.awaitsDisowned && len(t.stillDraining) == 0 {
		t.stalledSince = cmp.Or(t.stalledSince, t.caughtUpAt)
		if len(t.stalledRows) == 0 {
			t.stalledSince = time.Time{}
		}
		t.caughtUp = true
		t.caughtUpAt = t.started
		t.heldBackAtCatchUp = t.heldBack
	}
	t.nextScan = time.Now().Add(t.scanDelay)
}

// blockedReason returns why due rows of the table are not being published, or "" if nothing blocks them for long.
func (t *table) blockedReason() string {
	switch {
	case t.tooManyBlocked:
		return fmt.Sprintf("table %s has so many delayed keys that the relay cannot reach the rows after them; "+
			"increase limits.buffer", t.name)
	case t.blockedBy != "" && time.Since(t.blockedSince) > blockedLimit:
		return fmt.Sprintf("row %s of %s has been locked or leased elsewhere, or unreadable, since %s, "+
			"so later rows with its key are waiting; stop the other worker or transaction, and check poll.time_zone",
			t.blockedBy, t.name, quote.UTC(t.blockedSince))
	}
	return ""
}
