// Package audit checks, inside the active relay, that every new outbox row has reached Kafka. A row can be lost without
// any error, for example if it bypasses the binlog, and the cleanup would then delete its only copy.
//
// The audit works in passes. Each pass reads the rows that were committed since the previous pass, has package verify
// compare them with Kafka, reports missing rows as a possible loss, and advances the stored progress. A row is
// "unknown" if the comparison cannot tell whether Kafka has it.
//
// In binlog mode, a pass reads new rows from the binlog, and also with SELECT from the tables that have a cursor. In
// poll mode, a pass has only the tables. DESIGN.md has a worked example, and defines the terms walk, cursor, id gap and
// target.
package audit

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/table/trouble"
)

const (
	// watchInterval is how often the audit checks a condition that it is waiting for.
	watchInterval = 250 * time.Millisecond
	// maxRetryDelay is the longest wait between a failed pass and the next attempt.
	maxRetryDelay = 15 * time.Second
	// warnInterval is how often a warning is logged while passes keep failing.
	warnInterval = 5 * time.Minute
	// repairGracePeriod is how long the Kafka connections stay open after the audit is told to stop. Repairing a row in a
	// compacted topic can overwrite a newer value of the row's key, and the repair needs time to publish that value again.
	repairGracePeriod = time.Second
)

// Options configure an Auditor.
type Options struct {
	// Delay is audit.delay: the least time from the start of a pass until the pass reads Kafka.
	Delay time.Duration
	// Repair makes the audit publish missing rows itself (on_missing: repair).
	Repair bool
	// Rules maps each configured table or table pattern to the fingerprint of its rules.
	Rules map[string]Fingerprint
	// Deletes is set if after_publish removes rows. The cleanup then waits for the audit.
	Deletes bool
	// ReleasesUncovered lets the cleanup delete from a polled table that the audit cannot cover, as it would without the
	// audit. Otherwise the rows of such a table are kept, and Status reports that as a problem.
	ReleasesUncovered bool
	// OpenRows finds the MySQL server and lists the outbox tables. The list also includes the tables of the given rules,
	// which have been removed from the configuration. If the reader has a connection, it is closed when the context ends.
	OpenRows func(context.Context, rulehistory.Rules) (*outboxread.Reader, error)
	// OpenKafka connects to Kafka. The caller closes the Cluster.
	OpenKafka func(context.Context) (*kafkaread.Cluster, error)
	// NewVerifier returns the Verifier that compares the rows of one pass with Kafka.
	NewVerifier func(*outboxread.Reader, *kafkaread.Cluster) *verify.Verifier
	Logger      *slog.Logger
	// Grants supplies the GRANT statements to print when MySQL denies access to a table. It may be nil.
	Grants trouble.Grants
	// Group lets the audits of several sources in one process share their reads from Kafka. It is nil if there is only one
	// source. Name identifies this audit within the Group.
	Group *Group
	Name  string
}

// Auditor is the audit of one session. The relay runs it, and stores its State in every checkpoint. It implements
// auditing.Auditor, and its exported methods are safe for concurrent use.
//
// The cleanup calls Releases, ReleasedThrough and Unread, so that it deletes only rows that have been audited. These
// methods report only how far the audit has come, and the audit also moves past missing rows. Those rows are safe
// because the gate blocks the DELETE while their possible loss is open (cleanup.LossesVoidingAudit).
type Auditor struct {
	opts        *Options
	relay       auditing.Hooks // callbacks into the session, none of which blocks
	created     time.Time
	ruleHistory *rulehistory.History // from the session's first checkpoint; may be nil

	// Only the goroutine that runs the passes uses the fields of this block. They last from one pass to the next.
	tail          *outboxread.Tail // the audit's own binlog reader, at state.Position; nil if closed
	tailAddress   string           // the server that tail is connected to
	startOffsets  verify.Offsets   // no unaudited row has a record before these Kafka offsets
	topics        []string         // the topics that the last pass read
	recentInserts insertPositions  // recent INSERTs, whose rows may become visible only in a later pass
	kafka         kafkaConnection
	walkKeys      map[catalog.TableName]walkKey // the column by which each table's new rows are found
	failures      int                           // the number of consecutive failed passes
	targetsToSkip int                           // the index in targets at which the next pass ends
	stage         stage                         // the stage of the current pass, or of the pass that has just ended
	failedStage   stage                         // the stage in which err occurred

	// failingTables has its own lock, so any goroutine may use it.
	failingTables      trouble.Tables // the tables that the last pass could not read
	omitsTableWarnings bool           // set in the helper that collects targets, so that nothing is logged twice

	columnsStored bool // pass.storeColumns has run for state.Position or an earlier position

	targetMu sync.Mutex // held while a target is read and added, so that a later target never ends earlier

	dismissed atomic.Pointer[dismissal] // the last period whose unknown rows an operator dismissed, or nil

	// mu guards the fields below.
	mu               sync.Mutex
	state            state
	encoded          json.RawMessage     // the cached result of State; nil after a change
	skips            skippedRows         // unaudited rows that the relay deliberately did not publish
	targets          []passTarget        // points at which a pass can end, oldest first; see targets.go
	binlogReplacedAt time.Time           // see lastBinlogReplacement
	tables           []status.AuditTable // how each table is covered, for Status
	foldCase         bool                // the server ignores the case of table names
	waitingFor       string              // what the audit is waiting for, for Status; empty if nothing
	verifiedByDigest int64               // rows of this session that a comparison of hashes alone has verified
	sampling         bool                // the last pass that had rows read only the keys of some; see sample.go
	missingInPass    int64               // missing rows of the current pass, which state does not count yet
	err              error               // why the last pass failed; cleared when a pass reaches a later stage
}

// NewAuditor implements relay.Audit; see New.
func (o *Options) NewAuditor(stored json.RawMessage, hooks auditing.Hooks) auditing.Auditor {
	return New(o, stored, hooks)
}

// New returns an Auditor that continues from stored, the value of Checkpoint.Audit. stored is empty on the first start.
// New does no I/O.
func New(o *Options, stored json.RawMessage, hooks auditing.Hooks) *Auditor {
	a := &Auditor{opts: o, relay: hooks, created: time.Now(), startOffsets: verify.Offsets{}}
	a.ruleHistory = rulehistory.Decode(hooks.RuleHistory)
	a.state, a.skips = decodeState(stored, o.Rules, a.created)

	// A skip can remove GTIDs from the relay's position, because the server may reuse them for new transactions. Remove
	// them from the audit's position too, or the audit would treat those new transactions as already audited. Columns is
	// cleared because it describes the old position.
	if hooks.Forgotten != nil && a.state.Position != nil {
		a.state.Position, a.state.Columns = gtid.Minus(a.state.Position, hooks.Forgotten), nil
	}

	// While the audit runs, these three values live in the Auditor. State puts them back for each checkpoint.
	a.targets, a.state.Targets = a.state.Targets, nil
	a.binlogReplacedAt, a.state.BinlogReplacedAt = a.state.BinlogReplacedAt, time.Time{}
	a.dismissed.Store(a.state.Dismissed)
	a.state.Dismissed = nil
	return a
}

// Run runs passes until ctx ends, and retries after every error. While the relay is paused or does not have the leader
// lease, Run cancels the current pass and waits.
func (a *Auditor) Run(ctx context.Context) {
	for wait := time.Duration(0); backoff.Sleep(ctx, wait) == nil; wait = watchInterval {
		if !a.relay.Allowed() {
			a.setWaiting("the relay to resume")
			continue
		}

		// The goroutine cancels the passes as soon as the relay is paused or loses the lease.
		allowed, cancel := context.WithCancel(ctx)
		stop := async.Start(allowed, func(ctx context.Context) {
			defer cancel()
			_ = waitUntil(ctx, func() bool { return !a.relay.Allowed() })
		})
		a.runPasses(allowed)
		stop()
	}
}

// maxQuietFailures is how many consecutive passes may fail because of a schema change before the error is reported. The
// next attempt usually succeeds, so a migration should not raise an alert.
const maxQuietFailures = 5

// mayBeSchemaChange reports whether a pass may have failed only because a table was altered or dropped meanwhile.
func mayBeSchemaChange(err error) bool {
	return errors.Is(err, rowscan.ErrAltered) || outbox.MetMigration(err) ||
		mysqlconn.TableMissing(err) || mysqlconn.StatementWrong(err)
}

// runPasses runs one pass after another until ctx ends. A successful pass needs no pause after it, because runPass
// itself waits for Options.Delay. runPass leaves the tail and the Kafka connections open for the next pass.
//
// runPass sets a.stage as it connects, reads and compares. After a failure, runPasses backs off, up to a limit that
// depends on that stage.
func (a *Auditor) runPasses(ctx context.Context) {
	// ShareMemory reserves this audit's part of the process's memory for comparisons, and async.Start starts a goroutine.
	// Both act at once, and return a function that undoes their work.
	defer verify.ShareMemory()()
	defer a.kafka.close()
	defer a.closeTail()
	defer async.Start(ctx, a.addTargetsPeriodically)()

	var warned time.Time
	for a.failures = 0; ; {
		err := a.runPass(ctx)
		if ctx.Err() != nil {
			return
		}

		quiet := a.failures < maxQuietFailures && mayBeSchemaChange(err)
		if !quiet {
			a.recordPassOutcome(err)
		}

		// An audit that is behind catches up in growing steps: 1 target in the first pass, then 2, 4, 8 and so on.
		if err == nil {
			a.failures, a.targetsToSkip = 0, min(2*a.targetsToSkip+1, maxTargets)
			warned = time.Time{}
			continue
		}

		// The retry starts afresh: it reconnects, looks the tables' keys up again, and ends at the oldest target.
		a.closeTail()
		a.kafka.close()
		a.walkKeys, a.targetsToSkip = nil, 0
		a.failures++
		if !quiet && time.Since(warned) > warnInterval {
			warned = time.Now()
			a.opts.Logger.Warn("the audit cannot run; retrying", "err", status.Sentence(err))
		}
		_ = backoff.Sleep(ctx, backoff.Delay(a.failures, watchInterval, min(a.opts.Delay, a.stage.retryLimit())))
	}
}

// recordPassOutcome stores the outcome of a pass for Status. err is nil if the pass succeeded. If no pass has ever
// succeeded, it also records when the failures began, because the rows inserted since then will not be audited.
func (a *Auditor) recordPassOutcome(err error) {
	a.failedStage = a.stage
	a.withLock(func() {
		a.err, a.waitingFor = err, ""
		if err != nil && a.state.Through.IsZero() {
			a.state.FirstStartFailedAt = earliest(a.state.FirstStartFailedAt, time.Now())
		}
	})
}

func (a *Auditor) closeTail() {
	if a.tail != nil {
		a.tail.Close()
		a.tail = nil
	}
}

// waitUntil polls ok until it returns true. It returns an error only if ctx has ended.
func waitUntil(ctx context.Context, ok func() bool) error {
	for !ok() {
		if err := backoff.Sleep(ctx, watchInterval); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// withLock calls change with mu held, and invalidates the cached result of State.
func (a *Auditor) withLock(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	a.encoded = nil
}

func (a *Auditor) setWaiting(what string) { a.withLock(func() { a.waitingFor = what }) }

// State returns the audit's progress, as the value of Checkpoint.Audit.
func (a *Auditor) State() json.RawMessage {
	a.lastBinlogReplacement() // updates binlogReplacedAt, so that the checkpoint includes it

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.encoded == nil {
		s := a.state
		s.Unknown = a.reportableUnknown(s.Unknown, time.Now())
		s.Targets, s.BinlogReplacedAt = storableTargets(a.targets), a.binlogReplacedAt
		s.Dismissed = a.dismissed.Load().unlessAudited(s.Through)
		a.encoded = encodeState(s, &a.skips)
	}
	return a.encoded
}

// Skipped records that the relay deliberately did not publish the row at a position, so that the audit does not report
// the row as missing.
func (a *Auditor) Skipped(position string) { a.withLock(func() { a.skips.add(position, time.Now()) }) }

// missingRowLosses returns the open possible losses that the audit has reported for missing rows.
func (a *Auditor) missingRowLosses() loss.List { return a.openLosses(loss.Audit) }

// lossesBlockingCleanup returns the open possible losses that stop the cleanup from relying on the audit's progress:
// missing or unchecked rows, a replaced binlog or server, and records that Kafka has lost.
func (a *Auditor) lossesBlockingCleanup() loss.List {
	return a.openLosses(cleanup.LossesVoidingAudit...)
}

func (a *Auditor) openLosses(reasons ...loss.Reason) loss.List {
	other := func(l loss.Loss) bool { return !slices.Contains(reasons, l.Reason) }
	return slices.DeleteFunc(slices.Clone(a.relay.Losses()), other)
}

// lastBinlogReplacement returns when the binlog was last reset or the server was last replaced, or zero if neither has
// happened. The new binlog and tables can reuse GTIDs and ids, so progress from before that time is unreliable.
//
// The relay reports such an event as a possible loss. This method copies its time into binlogReplacedAt, because an
// operator can dismiss the loss before a pass has brought the progress up to date.
func (a *Auditor) lastBinlogReplacement() time.Time {
	losses := a.openLosses(loss.BinlogReset, loss.OtherServer)
	a.mu.Lock()
	defer a.mu.Unlock()

	// l.To, the end of the loss's period, may come from the server's clock, so it is capped at the present. It is also
	// rounded up to a whole second, so a stored time within a second before l.To already belongs to this loss.
	for _, l := range losses {
		at := earliest(l.To, time.Now())
		noted := a.binlogReplacedAt.After(l.To.Add(-time.Second))
		if !noted && at.After(a.binlogReplacedAt) {
			a.binlogReplacedAt, a.encoded = at, nil
		}
	}
	return a.binlogReplacedAt
}

// Releases reports whether the rows of a transaction have been audited. It is always false in poll mode. The marker,
// which finds rows in the binlog, asks by transaction. Code that selects rows by their time asks ReleasedThrough.
func (a *Auditor) Releases(id gtid.GTID) bool {
	a.mu.Lock()
	position, through, catchUp := a.state.Position, a.state.Through, a.state.CatchUp
	a.mu.Unlock()

	// The position can include a transaction in which the rows of a renamed table have not been audited yet.
	if catchUp != nil && catchUp.Contains(id) {
		return false
	}
	// The audit must have read the transaction from the binlog. If the binlog was replaced after the last pass, the
	// position proves nothing, because a new transaction may have reused an audited GTID.
	return position != nil && position.Contains(id) && !a.lastBinlogReplacement().After(through)
}

// ReleasedThrough returns the time up to which the published rows of a table have been audited, or zero if the cleanup
// must treat all of them as unaudited.
func (a *Auditor) ReleasedThrough(table catalog.TableName) time.Time {
	a.mu.Lock()
	through := a.state.Through
	c := a.cursorOf(table)
	// A table without a cursor is audited only through the binlog. That is not enough in three cases:
	//   - In poll mode, the audit does not read the binlog.
	//   - From switch-mode until the next pass ends (ModeSwitched), the last rows may have been polled.
	//   - The cursor may be absent only because the table cannot be read.
	isUnaudited := c == nil && (a.state.Position == nil || a.state.ModeSwitched || a.failingTables.Has(table))
	isExempt := a.opts.ReleasesUncovered && a.isUncovered(table)
	if c != nil {
		through = earliest(through, c.SuspendedAt)
	}
	a.mu.Unlock()

	if isUnaudited && !isExempt {
		return time.Time{}
	}
	return through
}

// isUncovered reports whether the last pass found that it cannot cover a table. The caller holds mu.
func (a *Auditor) isUncovered(table catalog.TableName) bool {
	wanted := table.String()
	return slices.ContainsFunc(a.state.UncoveredTables, func(name string) bool {
		return name == wanted || a.foldCase && strings.EqualFold(name, wanted)
	})
}

// Unread returns an SQL condition that selects the rows of a table which the audit has not read yet. The cleanup must
// keep those rows whatever their times say. The result is "" if the table has no cursor.
func (a *Auditor) Unread(table catalog.TableName) string {
	a.mu.Lock()
	c := a.cursorOf(table)
	a.mu.Unlock()

	if c == nil {
		return ""
	}
	return c.unreadCondition()
}

// cursorOf returns the cursor that records how far a table has been read, or nil if the table has none. The cleanup
// spells a table's name as its rule does, so case is ignored if the server ignores it. The caller holds mu.
func (a *Auditor) cursorOf(table catalog.TableName) *cursor {
	wanted := table.String()
	if c := a.state.Cursors[wanted]; c != nil || !a.foldCase {
		return c
	}

	for name, c := range a.state.Cursors {
		if strings.EqualFold(name, wanted) {
			return c
		}
	}
	return nil
}
