package afterpublish

import (
	"cmp"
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
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// Options configure marking and retention.
type Options struct {
	Rules    outbox.Rules
	Primary  primary.Finder
	RowLimit int64 // largest row that is read whole, in bytes
	// Routes say which columns a record is made from. With nil, a row is compared in all its columns.
	Routes *router.Options
	// OpenReader opens a second binlog reader. It completes options that have only the server, the tables, the start
	// and the policies. It is nil when polling, which marks its rows itself.
	OpenReader func(binlog.Options) (*binlog.Reader, error)
	Metrics    *Metrics
	Logger     *slog.Logger
	Grants     trouble.Grants // may be nil
	Audit      ReadBack       // nil without the audit
	Topics     Topics         // nil for a command
	// Updated returns the rows that must not be deleted, because an UPDATE of them is not published. It may be nil.
	Updated func() rowlist.List
	// Earlier lets retention delete the rows of earlier rules. A session sets it with ReadHistory, if that is not nil.
	Earlier     []EarlierRules
	ReadHistory func(*checkpoint.Checkpoint) []EarlierRules
	// Evident returns what finds the failures of Marker.FailEvidently again, given the skips of their time. It may be
	// nil. Fingerprint changes with everything else that they depend on.
	Evident     func([]checkpoint.TopicSkip) Classifier
	Fingerprint string
	// CatchUps are those of the relay's reader, also the finished ones.
	CatchUps []binlog.CatchUp
	Renames  Renames // may be nil
	// Process returns the facts about the relay or the command, apart from the survey of Topics. Only deleting needs it.
	Process func() cleanup.Process
	// Eras are the present rules and the earlier ones, newest first. Only Topics needs them.
	Eras []cleanup.Era
	// Sweep, if not nil, deletes the rows that a Marker leaves, until ctx ends. It gets Marker.Settled.
	Sweep func(ctx context.Context, o *Options, settled func(binlog.TableName) time.Time)
}

// Marker marks or deletes the rows that one session of a relay publishes, and those that earlier ones left. Its
// methods are safe for concurrent use, and only Run and Drain block.
type Marker struct {
	o       *Options
	servers json.RawMessage        // for binlog.Options
	skips   []checkpoint.TopicSkip // that the session applies
	delay   time.Duration          // see Rules.Delay
	policy  *outbox.Policy         // of any table with the action Delete, or nil

	following, selecting, retrying task

	wakeFollower chan struct{}
	wakeSelected chan struct{}
	wakeWaiting  chan struct{}
	unmarked     trouble.Tables // the errors of waiting
	draining     atomic.Bool    // someone waits for the follower, so it must not rest

	mu       sync.Mutex
	ledger   *ledger
	selected selection
	waiting  map[binlog.TableName]*waitingTable
	login    *mysqlconn.Login // of the server that the relay reads; nil before it has connected
	cursor   *cursor          // nil while the binlog is not followed
	dirty    bool             // the ledger has changed since State
	oldest   time.Time        // commit time of the oldest transaction that may have unmarked rows; zero if unknown
	warned   time.Time        // of abandoned rows

	vanished map[binlog.TableName]time.Time // when tables with rows to mark were first found gone

	held     *hold     // nil unless the follower waits before a transaction
	file     string    // of the binlog, where it last waited; empty once its connection is closed
	passed   time.Time // the follower is done with the commits before it
	caughtUp time.Time // when Settled first found the relay at the end of the binlog
}

// New continues from a loaded checkpoint. It does no I/O.
func New(o *Options, c *checkpoint.Checkpoint) (*Marker, error) {
	l, err := loadLedger(c, o.Rules.Selectors(), o.CatchUps...)
	if err != nil {
		return nil, err
	}
	m := &Marker{
		o: o, servers: c.Servers, skips: c.TopicSkips, delay: o.Rules.Delay(),
		ledger: l, selected: selection{ready: l.Selected.value},
		following: task{o: o}, selecting: task{o: o}, retrying: task{o: o},
		wakeFollower: make(chan struct{}, 1), wakeSelected: make(chan struct{}, 1), wakeWaiting: make(chan struct{}, 1),
		waiting: map[binlog.TableName]*waitingTable{}, vanished: map[binlog.TableName]time.Time{},
	}
	if i := slices.IndexFunc(o.Rules, func(r outbox.Rule) bool { return r.Policy.Action == outbox.Delete }); i >= 0 {
		m.policy = &o.Rules[i].Policy
	}
	for _, s := range l.Spans {
		if s.loadUnlisted(o.Fingerprint) {
			m.abandon(reasonOverflow, "through", s.Published.String())
		}
	}
	l.open().Unlisted.continueSkips(c)
	if len(l.Spans) > maxSpans {
		m.abandon(reasonOverflow, "through", l.Spans[0].Published.String())
		l.Spans = l.Spans[1:]
	}
	if first := l.Spans[0]; !first.doneAt(first.Marked) {
		m.oldest = c.Time
	}
	return m, nil
}

// Run works, whenever allowed returns true, until ctx ends. It retries every error.
func (m *Marker) Run(ctx context.Context, allowed func() bool) {
	m.o.Metrics.marker.Store(m)
	defer m.o.Metrics.marker.Store(nil)
	var wg sync.WaitGroup
	wg.Go(func() { m.following.run(ctx, allowed, m.follow) })
	wg.Go(func() { m.retrying.run(ctx, allowed, m.retryWaiting) })
	if m.o.Sweep != nil {
		wg.Go(func() {
			(&task{o: m.o}).run(ctx, allowed, func(ctx context.Context) error {
				m.o.Sweep(ctx, m.o, m.Settled)
				return nil
			})
		})
	}
	m.selecting.run(ctx, allowed, m.markSelected)
	wg.Wait()
}

// Connected reports each new connection of the relay's reader, before its first row. gap is what the server has purged
// and the relay has not published.
func (m *Marker) Connected(login mysqlconn.Login, gap *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.ledger.open()
	m.login, s.Excluded = &login, union(s.Excluded, gap)
	m.restartFollower()
}

// Forget reports transactions that have left the position. Nothing may be in flight or being saved.
func (m *Marker) Forget(lost *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.restartFollower()
	m.ledger.forget(lost)
}

// Read reports a transaction with outbox rows, before they are published.
func (m *Marker) Read(commitMicros int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.ledger.open()
	s.Latest = max(s.Latest, commitMicros)
	if m.oldest.IsZero() {
		m.oldest = time.UnixMicro(commitMicros)
	}
}

// Fail reports a skipped or dead-lettered row, before it counts as acknowledged.
func (m *Marker) Fail(position, reason, message string) {
	message = outbox.ErrorText(message, outbox.MaxErrorLength)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dirty = true
	if strings.HasPrefix(position, snapshotPrefix) {
		m.selected.fail(position, message)
	} else if !m.ledger.fail(position, reason, message) {
		m.abandon(reasonOverflow, "position", position)
	}
}

// Retry forgets the failure of a row that is published again after a restart during a stall.
func (m *Marker) Retry(position string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if failed := &m.ledger.open().Failed; failed.value[position] != "" {
		delete(failed.value, position)
		failed.encoded = nil
	}
}

// RetryAll is Retry for all rows of some transactions.
func (m *Marker) RetryAll(transactions *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ledger.open().dropFailures(func(id gtid.GTID, _ int) bool { return transactions.Contains(id) })
}

// Changed reports whether a checkpoint should be saved even if the position is the same.
func (m *Marker) Changed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(m.ledger.open().Published)
	return m.dirty
}

// State returns Checkpoint.Marking for a checkpoint at position. Fail must have been called for every row that the
// checkpoint passes. acked reports whether a snapshot batch is acknowledged.
func (m *Marker) State(position *gtid.Set, acked func(seq uint64) bool) (json.RawMessage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(position)
	s := m.ledger.open()
	defer func(stored *gtid.Set) { s.Published = stored }(s.Published)
	s.Published, m.ledger.Selected, m.dirty = position, packed[[]*batch]{value: m.selected.seal(acked)}, false
	m.ledger.Delayed = m.delay > 0 && !m.oldest.IsZero()
	return json.Marshal(m.ledger)
}

// Stored reports that the checkpoint of the last State is durable. Its rows may now be marked.
func (m *Marker) Stored(position *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ledger.open().Published = position
	m.selected.release()
	async.Notify(m.wakeFollower)
	async.Notify(m.wakeSelected)
}

// Crowded reports whether publishing should wait for marking to catch up, because failed rows are piling up. It never
// has to while marking fails, for any table, or waits for the audit. Nor does it under a delay, which keeps them.
func (m *Marker) Crowded() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.delay != 0 || m.ledger.failures() < maxFailures/2 {
		return false
	}
	markingWorks := m.following.err(1) == nil && len(m.waiting) == 0
	return markingWorks && m.behind() && !m.isHeld()
}

// behind reports whether the stored checkpoint has binlog rows that the follower has yet to pass. mu must be held.
func (m *Marker) behind() bool {
	s := m.ledger.open()
	if m.nextSpan() != s {
		return true
	}
	isDone := s.doneAt(s.Marked) || m.cursor != nil && s.doneAt(m.cursor.done)
	return !isDone
}

// Drain waits until all rows of the stored checkpoint are marked. It leaves those that may not be deleted
// yet, and gives up if marking fails repeatedly, or is not allowed for a while.
func (m *Marker) Drain(ctx context.Context, allowed func() bool) error {
	m.draining.Store(true)
	defer m.draining.Store(false)

	const attempts, patience = 3, 10 * time.Second
	for lastAllowed := time.Now(); ; {
		m.mu.Lock()
		done := len(m.selected.ready) == 0 && (m.login == nil || !m.behind() || m.isHeld())
		waiting := len(m.waiting) > 0 && !outlastsStop(m.retrying.wait.get())
		m.mu.Unlock()
		if done && !waiting {
			return nil
		}
		if err := cmp.Or(m.following.err(attempts), m.selecting.err(attempts), m.retrying.err(attempts)); err != nil {
			return err
		}
		if err := m.unmarked.Err(attempts); done && err != nil {
			return err
		}
		if allowed() {
			lastAllowed = time.Now()
		} else if time.Since(lastAllowed) > patience {
			return errors.New("the relay is paused or has lost the leader lease")
		}
		if err := backoff.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

// Errors returns why the rows of the binlog, and those of a snapshot, cannot be marked at present.
// Problems has the errors of single tables.
func (m *Marker) Errors() (ofBinlog, ofSnapshot error) {
	return cmp.Or(m.following.err(1), m.retrying.err(1)), m.selecting.err(1)
}

// Ineffective returns the errors of the waiting tables if one of them is ErrNoEffect, or else nil.
func (m *Marker) Ineffective() error {
	if err := m.unmarked.Err(1); errors.Is(err, ErrNoEffect) {
		return err
	}
	return nil
}

// lag returns the age of the oldest transaction that waits, less the delay. m may be nil.
func (m *Marker) lag() time.Duration {
	if m == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var lag time.Duration
	if !m.oldest.IsZero() && m.behind() {
		lag = max(lag, time.Since(m.oldest))
	}
	for _, t := range m.waiting {
		lag = max(lag, time.Since(t.oldest))
	}
	return max(lag-m.delay, 0)
}

// write applies a batch, and reports whether it found the table.
func (m *Marker) write(ctx context.Context, w *writer, b *batch) (exists bool, _ error) {
	changed, exists, err := w.markOrDelete(ctx, b)
	if changed {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.abandon(reasonChanged, "table", b.Table.String())
	}
	return exists, err
}

// abandon counts rows that will not be marked, and logs it at most once a minute. mu must be held.
func (m *Marker) abandon(reason string, attrs ...any) {
	m.o.Metrics.abandoned.WithLabelValues(reason).Inc()
	if time.Since(m.warned) > time.Minute {
		m.warned = time.Now()
		m.o.Logger.Warn("leaving rows unmarked; see docs/run/cleanup.md", append([]any{"reason", reason}, attrs...)...)
	}
}
