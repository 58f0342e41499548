// Package audit reads new outbox rows back from Kafka, inside the active relay. It chooses the rows and keeps the
// progress; package verify compares them.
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

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/relay"
)

const (
	// watchInterval is how often the audit looks whether it may work, and whether the relay is done.
	watchInterval = 250 * time.Millisecond
	maxRetryDelay = 15 * time.Second
	// warnInterval is how often a lasting failure is logged.
	warnInterval = 5 * time.Minute
	// repairGracePeriod is how long the Kafka connections outlast a stop, so that a repair of a compacted topic can restore
	// the value that it has overwritten.
	repairGracePeriod = time.Second
)

// Options configure an Auditor.
type Options struct {
	Delay  time.Duration
	Repair bool
	// Rules has the fingerprint of the rules of each table or pattern.
	Rules map[string]Fingerprint
	// Deletes is set if after_publish removes rows.
	Deletes bool
	// OpenRows finds the server and its tables, including those of some retired rules. The reader may have a
	// connection, which ends with the context.
	OpenRows func(context.Context, rulehistory.Rules) (*outboxread.Reader, error)
	// OpenKafka connects to Kafka. The caller closes the Cluster.
	OpenKafka   func(context.Context) (*kafkaread.Cluster, error)
	NewVerifier func(*outboxread.Reader, *kafkaread.Cluster) *verify.Verifier
	Logger      *slog.Logger
	// Grants is for a table that may not be read. It may be nil.
	Grants trouble.Grants
	// Group has the audits of the process, among which this one is Name. It is nil with one source.
	Group *Group
	Name  string
}

// Auditor implements relay.Auditor.
type Auditor struct {
	opts        *Options
	relay       relay.AuditHooks
	created     time.Time
	ruleHistory *rulehistory.History // may be nil

	// These belong to Run.
	tail          *outboxread.Tail // at the state's position, or nil
	tailAddress   string           // its server
	startOffsets  verify.Offsets   // before which no unaudited row has a record
	topics        []string         // of the last pass
	recentInserts insertPositions
	kafka         kafkaConnection
	walkKeys      map[binlog.TableName]walkKey
	failures      int   // of passes in a row
	targetsToSkip int   // how many goals the next pass goes past
	stage         stage // of the pass that is under way, or has just ended
	failedStage   stage // of err

	failingTables      trouble.Tables // that the last pass has left out
	omitsTableWarnings bool           // another Auditor logs them

	columnsStored bool // storeColumns has run for the state's position or an earlier one

	targetMu sync.Mutex // keeps the ends of the goals in the order of their times

	dismissed atomic.Pointer[dismissal]

	mu               sync.Mutex
	state            state
	encoded          json.RawMessage // state, skips and goals; nil after a change
	skips            skippedRows
	targets          []passTarget // after the state, oldest first
	binlogReplacedAt time.Time    // when the server last got another history
	tables           []relay.AuditTable
	foldCase         bool   // as in outboxread.Reader
	waitingFor       string // for what
	verifiedByDigest int64  // rows that needed no join, since the start
	sampling         bool   // the last pass with rows has skimmed some
	missingInPass    int64  // missing rows of the pass that is under way
	err              error  // of the last pass, until another gets further
}

// New continues from the state in a checkpoint, which may be empty. It does no I/O.
func New(o *Options, stored json.RawMessage, hooks relay.AuditHooks) *Auditor {
	a := &Auditor{opts: o, relay: hooks, created: time.Now(), startOffsets: verify.Offsets{}}
	a.ruleHistory = rulehistory.Decode(hooks.RuleHistory)
	a.state, a.skips = decodeState(stored, o.Rules, a.created)
	if hooks.Forgotten != nil && a.state.Position != nil { // or it would pass over the new history's first rows
		a.state.Position, a.state.Columns = gtid.Minus(a.state.Position, hooks.Forgotten), nil
	}
	a.targets, a.state.Targets = a.state.Targets, nil
	a.binlogReplacedAt, a.state.BinlogReplacedAt = a.state.BinlogReplacedAt, time.Time{}
	a.dismissed.Store(a.state.Dismissed)
	a.state.Dismissed = nil
	return a
}

// Run makes passes, whenever the relay may publish, until ctx ends. It retries every error.
func (a *Auditor) Run(ctx context.Context) {
	for wait := time.Duration(0); backoff.Sleep(ctx, wait) == nil; wait = watchInterval {
		if !a.relay.Allowed() {
			a.setWaiting("the relay to resume")
			continue
		}
		allowed, cancel := context.WithCancel(ctx)
		stop := async.Start(allowed, func(ctx context.Context) {
			defer cancel()
			_ = waitUntil(ctx, func() bool { return !a.relay.Allowed() })
		})
		a.runPasses(allowed)
		stop()
	}
}

// maxQuietFailures is how many passes in a row may meet a migration before that is reported.
const maxQuietFailures = 5

// mayBeSchemaChange reports whether a pass may have failed only because a table was altered or dropped meanwhile.
func mayBeSchemaChange(err error) bool {
	return errors.Is(err, outboxread.ErrAltered) || outbox.MetMigration(err) ||
		mysqlconn.TableMissing(err) || mysqlconn.StatementWrong(err)
}

func (a *Auditor) runPasses(ctx context.Context) {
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
			a.recordPassError(err)
		}
		if err == nil {
			a.failures, a.targetsToSkip = 0, min(2*a.targetsToSkip+1, maxTargets)
			warned = time.Time{}
			continue
		}
		a.closeTail()
		a.kafka.close()
		a.walkKeys, a.targetsToSkip = nil, 0
		a.failures++
		if !quiet && time.Since(warned) > warnInterval {
			warned = time.Now()
			a.opts.Logger.Warn("the audit cannot run; retrying", "err", relay.Sentence(err))
		}
		_ = backoff.Sleep(ctx, backoff.Delay(a.failures, watchInterval, min(a.opts.Delay, a.stage.retryLimit())))
	}
}

func (a *Auditor) recordPassError(err error) {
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

func waitUntil(ctx context.Context, ok func() bool) error {
	for !ok() {
		if err := backoff.Sleep(ctx, watchInterval); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (a *Auditor) withLock(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	a.encoded = nil
}

func (a *Auditor) setWaiting(what string) { a.withLock(func() { a.waitingFor = what }) }

// State implements relay.Auditor.
func (a *Auditor) State() json.RawMessage {
	a.lastBinlogReplacement()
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

// Skipped implements relay.Auditor.
func (a *Auditor) Skipped(position string) { a.withLock(func() { a.skips.add(position, time.Now()) }) }

// missingRowLosses returns the open possible losses of missing rows.
func (a *Auditor) missingRowLosses() loss.List { return a.openLosses(loss.Audit) }

// lossesBlockingCleanup returns the open possible losses that hold deleting back.
func (a *Auditor) lossesBlockingCleanup() loss.List {
	return a.openLosses(cleanup.LossesVoidingAudit...)
}

func (a *Auditor) openLosses(reasons ...loss.Reason) loss.List {
	other := func(l loss.Loss) bool { return !slices.Contains(reasons, l.Reason) }
	return slices.DeleteFunc(slices.Clone(a.relay.Losses()), other)
}

// lastBinlogReplacement returns when the server last got another history, or zero. The audit remembers that, because the possible
// loss can be dismissed before a pass has replaced the position and the cursors.
func (a *Auditor) lastBinlogReplacement() time.Time {
	losses := a.openLosses(loss.BinlogReset, loss.OtherServer)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range losses {
		at := earliest(l.To, time.Now())                          // To may be of the server's clock
		noted := a.binlogReplacedAt.After(l.To.Add(-time.Second)) // and it is rounded up
		if !noted && at.After(a.binlogReplacedAt) {
			a.binlogReplacedAt, a.encoded = at, nil
		}
	}
	return a.binlogReplacedAt
}

// Releases implements afterpublish.ReadBack.
func (a *Auditor) Releases(id gtid.GTID) bool {
	a.mu.Lock()
	position, through, catchUp := a.state.Position, a.state.Through, a.state.CatchUp
	a.mu.Unlock()
	if catchUp != nil && catchUp.Contains(id) {
		return false
	}
	return position != nil && position.Contains(id) && !a.lastBinlogReplacement().After(through)
}

// ReleasedThrough implements afterpublish.ReadBack.
func (a *Auditor) ReleasedThrough(table binlog.TableName) time.Time {
	a.mu.Lock()
	through := a.state.Through
	c := a.cursorOf(table)
	isUnaudited := c == nil && (a.state.Position == nil || a.state.ModeSwitched || a.failingTables.Has(table))
	if c != nil {
		through = earliest(through, c.SuspendedAt)
	}
	a.mu.Unlock()
	if isUnaudited {
		return time.Time{}
	}
	return through
}

// Unread implements afterpublish.ReadBack.
func (a *Auditor) Unread(table binlog.TableName) string {
	a.mu.Lock()
	c := a.cursorOf(table)
	a.mu.Unlock()
	if c == nil {
		return ""
	}
	return c.unreadCondition()
}

// cursorOf returns nil unless a table is walked. Retention has the spelling of its rule. The caller holds mu.
func (a *Auditor) cursorOf(table binlog.TableName) *cursor {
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
