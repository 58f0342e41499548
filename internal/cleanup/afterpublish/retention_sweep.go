package afterpublish

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

const (
	// quickScanRows is how many rows that have yet to expire end a quick walk, if no expired one is among them.
	quickScanRows = 10_000
	// revisitInterval is how long quick walks skip the rows that stay at the head of a table. It is also the longest
	// time from a start to the first full walk.
	revisitInterval = time.Hour
	// maxLockWaits lets a batch find one locked row. After that many waits, its remaining rows stay.
	maxLockWaits = 12
)

// walk is the way through one table's published rows. It goes in key order, so it needs no index on published_at, and
// can take many turns.
type walk struct {
	keyScan // its after is empty only between walks

	quick   bool
	young   int  // rows since the last expired one
	leading bool // hardly any row so far was young
	found   keptRows

	// start is where a quick walk begins: after the leading rows that stay or are not published, which are skipped.
	start      string
	skipped    keptRows
	startSince time.Time

	deleted int // in the last turn

	dueBefore time.Time         // this walk deletes the rows that were published earlier
	oldest    time.Time         // no row from before it waits or was kept
	listed    []problem.Problem // of last

	pace  pace
	ended time.Time // of the last walk
	last  keptRows  // what that one found
	err   error     // of the last turn, unless it was the table's own
}

// kept returns the rows that stay, as far as they are known.
func (k *walk) kept() *keptRows {
	if k.found.total() > k.last.total() {
		return &k.found
	}
	return &k.last
}

// sweep is one turn of a walk.
type sweep struct {
	*walk

	c      *Cleaner
	w      *writer
	t      *Table
	filter *ruleFilter // nil for an archive

	rested   time.Time // when the work since the last rest began
	unrested int       // rows that it has deleted
}

func (s *sweep) run(ctx context.Context) error {
	if s.after == "" {
		s.begin(ctx)
	}
	for began := time.Now(); ; {
		more, err := s.batch(ctx)
		if errors.Is(err, cleanup.ErrHeld) { // the next walk starts over
			s.after, s.ended = "", time.Now()
			return nil
		}
		if err != nil {
			return err
		}
		if !more {
			s.c.complete[s.t.Name] = time.Now()
		}
		if !more || s.quick && s.young >= quickScanRows {
			s.after = ""
			s.ended = time.Now()
			s.last = s.found
			s.noteEnd(!more || s.t.AutoIncrement)
			return nil
		}
		if time.Since(began) >= s.c.turn {
			return nil
		}
	}
}

// noteEnd records what a walk has shown. whole is set if it has seen all expired rows.
func (s *sweep) noteEnd(whole bool) {
	s.listed = nil
	if s.last.topicless.rows > 0 {
		s.listed = []problem.Problem{s.topiclessProblem()}
	} else if whole && s.last.refused.rows == 0 {
		s.oldest = s.dueBefore.Add(-markSlack)
	}
}

func (s *sweep) begin(ctx context.Context) {
	s.dueBefore = time.Now().Add(-s.t.Policy.Retention)
	if audit := s.c.o.Audit; audit != nil && audit.ReleasedThrough(s.t.Name).Before(s.dueBefore) {
		s.dueBefore = audit.ReleasedThrough(s.t.Name)
	}

	name, between := s.t.Name, s.t.Policy.Retention/10
	if s.t.AutoIncrement && s.c.complete[name].IsZero() { // its old rows come first, so a restart need not scan it all
		s.c.complete[name] = time.Now().Add(min(revisitInterval-between, 0))
	}
	s.quick = time.Since(s.c.complete[name]) < between
	if !s.quick || time.Since(s.startSince) >= revisitInterval || s.topiclessChanged(ctx) {
		s.start = ""
		s.skipped = keptRows{}
		s.startSince = time.Now()
	}
	s.keyScan = keyScan{after: cmp.Or(s.start, "TRUE")}
	s.found = s.skipped
	s.young = 0
	s.leading = true
}

// scannedBatch is the result of one scan.
type scannedBatch struct {
	expired []*row
	lag     time.Duration // their median, which one old row that stays cannot distort
	young   int
	listed  int
	last    *row // nil at the end of a window
}

// batch deletes the expired ones among the next rows, and reports whether more rows follow.
func (s *sweep) batch(ctx context.Context) (more bool, err error) {
	before := s.found
	s.rested = time.Now()
	defer func() {
		if err != nil { // the batch may be repeated
			s.found = before
		}
	}()
	b, err := s.scan(ctx)
	if err != nil {
		return false, err
	}
	due := b.expired
	if s.filter != nil {
		if due, err = s.filter.matching(ctx, b.expired, s.refuse); err != nil {
			return false, err
		}
		unreadable := s.found.refused.rows - before.refused.rows
		s.found.unmatched += max(len(b.expired)-len(due)-unreadable, 0)
	}
	if len(due) == 0 {
		b.lag = 0
	}
	s.c.o.Metrics.retention.setLag(s.t.Name, b.lag)
	deleted, took, err := s.delete(ctx, due)
	if err != nil {
		return false, err
	}
	s.deleted += deleted
	// Rows wait for up to one interval anyway, and a few old ones are no backlog.
	behind := b.lag > s.c.interval+s.c.interval/10 && deleted >= scanRows/20
	if behind && b.last != nil {
		s.c.replicas.start(ctx)
	}
	s.pace.adjust(batchLoad{behind: behind, took: took, strained: s.w.isBusy(ctx) || s.c.replicas.lagging.Load() > 0})
	if err := s.rest(ctx); err != nil {
		return false, err
	}
	if b.last != nil {
		s.pass(s.t, b.last)
	} else if more, err := s.passWindow(); !more {
		return false, err
	}
	s.young += b.young
	if len(b.expired) > 0 {
		s.young = 0
	}
	const few = scanRows / 10
	s.leading = s.leading && b.young <= few
	if s.leading && (b.listed == 0 || s.found.total()-before.total() > few) {
		s.start, s.skipped = s.after, s.found
	}
	return true, nil
}

func (s *sweep) scan(ctx context.Context) (b scannedBatch, err error) {
	if err := s.w.readOffset(ctx, s.t, scanRows); err != nil {
		return b, err
	}
	found, err := s.next(ctx, s.w, s.t, s.t.ages(s.exceptUnread()+s.exceptUpdated()))
	if err != nil {
		return b, err
	}
	least, err := s.leastOverdue(ctx)
	if err != nil {
		return b, err
	}
	b.listed = len(found)
	var lags []int64
	for i, values := range found {
		switch overdue, dated := s.t.overdue(values); {
		case !dated:
			s.found.undated.add(1, func() string { return s.t.describeKey(s.t.scanned(values)) })
		case overdue < least:
			b.young++
		default:
			b.expired = append(b.expired, s.t.scanned(values))
			lags = append(lags, overdue)
		}
		reachedRateLimit := s.t.Policy.RetentionRate > 0 && len(b.expired) == s.t.Policy.RetentionRate
		if i == scanRows-1 || reachedRateLimit {
			b.last = s.t.scanned(values)
			break
		}
	}
	slices.Sort(lags)
	if len(lags) > 0 {
		b.lag = time.Duration(lags[len(lags)/2]) * time.Second
	}
	return b, nil
}

// delete steps over the rows that the server refuses to delete, or that are locked. took is its longest statement.
func (s *sweep) delete(ctx context.Context, rows []*row) (deleted int, took time.Duration, err error) {
	locked := func(err error) bool { return mysqlconn.HasCode(err, mysqlconn.CodeLockWaitTimeout) }
	var waits []error
	write := func(part []*row) error {
		if len(waits) >= maxLockWaits {
			return waits[0]
		}
		if len(part) < len(rows) { // an earlier statement has failed
			if err := s.rest(ctx); err != nil {
				return err
			}
		}
		statements, err := s.deleteStatements(ctx, part, len(part) == len(rows))
		if statements == nil {
			return err
		}

		began := time.Now()
		n, err := s.w.exec(ctx, statements...)
		switch {
		case locked(err):
			waits, s.rested = append(waits, err), time.Now() // waiting is no work
			return err
		case err != nil && !mysqlconn.RowRefused(err):
			return err
		}
		deleted, s.unrested, took = deleted+n, s.unrested+n, max(took, time.Since(began))
		if s.filter != nil {
			s.c.o.Metrics.Deleted.Add(float64(n))
		}
		return err
	}
	err = bisect(rows, func(err error) bool { return mysqlconn.RowRefused(err) || locked(err) }, write, s.refuse)
	return deleted, took, err
}

// deleteStatements returns nil if none of the rows may be deleted. count is set at the first attempt for them.
func (s *sweep) deleteStatements(ctx context.Context, rows []*row, count bool) ([]string, error) {
	b := &batch{Table: s.t.Name, Key: s.t.KeyNames()}
	if count {
		b.topicless = &s.found.topicless
	}

	s.w.waited = 0
	rows, permit, err := s.w.permit(ctx, s.t, b, rows)
	s.rested = s.rested.Add(s.w.waited)
	if len(rows) == 0 {
		return nil, err
	}
	return s.t.DeleteStatements(permit, s.w.keys(s.t, b.Key, rows)+" AND "+s.t.expired()+s.exceptUpdated())
}

// refuse counts a row that has to stay. It returns nil.
func (s *sweep) refuse(r *row, cause error) error {
	s.found.refused.add(1, func() string { return s.t.describeKey(r) })
	s.found.cause = cmp.Or(s.found.cause, cause)
	return nil
}

// rest waits in proportion to the work since the last rest.
func (s *sweep) rest(ctx context.Context) error {
	err := backoff.Sleep(ctx, s.pace.rest(time.Since(s.rested), s.unrested, s.t.Policy.RetentionRate))
	s.rested, s.unrested = time.Now(), 0
	return err
}
