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
	maxRetry      = 15 * time.Second
	// warnInterval is how often a lasting failure is logged.
	warnInterval = 5 * time.Minute
	// repairGrace is how long the Kafka connections outlast a stop, so that a repair of a compacted topic can restore
	// the value that it has overwritten.
	repairGrace = time.Second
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
	o       *Options
	relay   relay.AuditHooks
	created time.Time
	history *rulehistory.History // may be nil

	// These belong to Run.
	tail     *outboxread.Tail // at the state's position, or nil
	tailAt   string           // its server
	offsets  verify.Offsets   // before which no unaudited row has a record
	topics   []string         // of the last pass
	inserts  inserts
	kafka    kafkaLink
	keys     map[binlog.TableName]walkKey
	failures int   // of passes in a row
	stride   int   // how many goals the next pass goes past
	stage    stage // of the pass that is under way, or has just ended
	failedIn stage // of err

	failing trouble.Tables // that the last pass has left out
	silent  bool           // another Auditor logs them

	columnsNoted bool // noteColumns has run for the state's position or an earlier one

	choosing sync.Mutex // keeps the ends of the goals in the order of their times

	dismissed atomic.Pointer[dismissal]

	mu        sync.Mutex
	state     state
	encoded   json.RawMessage // state, skips and goals; nil after a change
	skips     skips
	goals     []goal    // after the state, oldest first
	replaced  time.Time // when the server last got another history
	tables    []relay.AuditTable
	foldCase  bool   // as in outboxread.Reader
	waiting   string // for what
	cleared   int64  // rows that needed no join, since the start
	sampling  bool   // the last pass with rows has skimmed some
	repairing int64  // missing rows of the pass that is under way
	err       error  // of the last pass, until another gets further
}

// New continues from the state in a checkpoint, which may be empty. It does no I/O.
func New(o *Options, stored json.RawMessage, hooks relay.AuditHooks) *Auditor {
	a := &Auditor{o: o, relay: hooks, created: time.Now(), offsets: verify.Offsets{}}
	a.history = rulehistory.Decode(hooks.RuleHistory)
	a.state, a.skips = decodeState(stored, o.Rules, a.created)
	if hooks.Forgotten != nil && a.state.Position != nil { // or it would pass over the new history's first rows
		a.state.Position, a.state.Columns = gtid.Minus(a.state.Position, hooks.Forgotten), nil
	}
	a.goals, a.state.Goals = a.state.Goals, nil
	a.replaced, a.state.Replaced = a.state.Replaced, time.Time{}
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
			_ = await(ctx, func() bool { return !a.relay.Allowed() })
		})
		a.makePasses(allowed)
		stop()
	}
}

// quietFailures is how many passes in a row may meet a migration before that is reported.
const quietFailures = 5

// metMigration reports whether a pass may have failed only because a table was altered or dropped meanwhile.
func metMigration(err error) bool {
	return errors.Is(err, outboxread.ErrAltered) || outbox.MetMigration(err) ||
		mysqlconn.TableMissing(err) || mysqlconn.StatementWrong(err)
}

func (a *Auditor) makePasses(ctx context.Context) {
	defer verify.ShareMemory()()
	defer a.kafka.close()
	defer a.closeTail()
	defer async.Start(ctx, a.noteGoals)()
	var warned time.Time
	for a.failures = 0; ; {
		err := a.pass(ctx)
		if ctx.Err() != nil {
			return
		}
		quiet := a.failures < quietFailures && metMigration(err)
		if !quiet {
			a.passEnded(err)
		}
		if err == nil {
			a.failures, a.stride = 0, min(2*a.stride+1, maxGoals)
			warned = time.Time{}
			continue
		}
		a.closeTail()
		a.kafka.close()
		a.keys, a.stride = nil, 0
		a.failures++
		if !quiet && time.Since(warned) > warnInterval {
			warned = time.Now()
			a.o.Logger.Warn("the audit cannot run; retrying", "err", relay.Sentence(err))
		}
		_ = backoff.Sleep(ctx, backoff.Delay(a.failures, watchInterval, min(a.o.Delay, a.stage.retryLimit())))
	}
}

func (a *Auditor) passEnded(err error) {
	a.failedIn = a.stage
	a.update(func() {
		a.err, a.waiting = err, ""
		if err != nil && a.state.Through.IsZero() {
			a.state.Unbegun = earliest(a.state.Unbegun, time.Now())
		}
	})
}

func (a *Auditor) closeTail() {
	if a.tail != nil {
		a.tail.Close()
		a.tail = nil
	}
}

func await(ctx context.Context, ok func() bool) error {
	for !ok() {
		if err := backoff.Sleep(ctx, watchInterval); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (a *Auditor) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	a.encoded = nil
}

func (a *Auditor) setWaiting(what string) { a.update(func() { a.waiting = what }) }

// State implements relay.Auditor.
func (a *Auditor) State() json.RawMessage {
	a.noteHistory()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.encoded == nil {
		s := a.state
		s.Unknown = a.undismissed(s.Unknown, time.Now())
		s.Goals, s.Replaced = storable(a.goals), a.replaced
		s.Dismissed = a.dismissed.Load().ahead(s.Through)
		a.encoded = encodeState(s, &a.skips)
	}
	return a.encoded
}

// Skipped implements relay.Auditor.
func (a *Auditor) Skipped(position string) { a.update(func() { a.skips.add(position, time.Now()) }) }

// findings returns the open possible losses of missing rows.
func (a *Auditor) findings() loss.List { return a.losses(loss.Audit) }

// holds returns the open possible losses that hold deleting back.
func (a *Auditor) holds() loss.List { return a.losses(cleanup.LossesVoidingAudit...) }

func (a *Auditor) losses(reasons ...loss.Reason) loss.List {
	other := func(l loss.Loss) bool { return !slices.Contains(reasons, l.Reason) }
	return slices.DeleteFunc(slices.Clone(a.relay.Losses()), other)
}

// noteHistory returns when the server last got another history, or zero. The audit remembers that, because the possible
// loss can be dismissed before a pass has replaced the position and the cursors.
func (a *Auditor) noteHistory() time.Time {
	losses := a.losses(loss.BinlogReset, loss.OtherServer)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range losses {
		at := earliest(l.To, time.Now())                  // To may be of the server's clock
		noted := a.replaced.After(l.To.Add(-time.Second)) // and it is rounded up
		if !noted && at.After(a.replaced) {
			a.replaced, a.encoded = at, nil
		}
	}
	return a.replaced
}

// Releases implements afterpublish.ReadBack.
func (a *Auditor) Releases(id gtid.GTID) bool {
	a.mu.Lock()
	position, through, again := a.state.Position, a.state.Through, a.state.CatchUp
	a.mu.Unlock()
	if again != nil && again.Contains(id) {
		return false
	}
	return position != nil && position.Contains(id) && !a.noteHistory().After(through)
}

// ReleasedThrough implements afterpublish.ReadBack.
func (a *Auditor) ReleasedThrough(table binlog.TableName) time.Time {
	a.mu.Lock()
	through := a.state.Through
	c := a.cursorOf(table)
	blind := c == nil && (a.state.Position == nil || a.state.Switched || a.failing.Has(table))
	if c != nil {
		through = earliest(through, c.Away)
	}
	a.mu.Unlock()
	if blind {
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
	return c.unread()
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
