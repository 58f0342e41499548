// Package sweep deletes the rows that action: delete leaves behind, inside the active relay. Package afterpublish deletes
// only what it finds in the binlog. That leaves the rows of a snapshot, a redrive, a repair, or a purged binlog.
//
// A Sweeper looks for rows that should be gone. Package verify reads them back from Kafka, and deletes those that it
// finds there. The others are listed. Nothing is stored, so a start or a takeover finds them all again.
package sweep

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

const (
	// Rounds are half of Options.Wait apart, within these limits. While rows are listed, they are at most listedInterval.
	minInterval, maxInterval, listedInterval = time.Second, time.Hour, time.Minute
	// settlePoll is how often a round that is due asks whether it may begin.
	settlePoll = 250 * time.Millisecond
	// A round that takes longer than freeWork, and deletes nothing, is followed by restFactor times the excess.
	freeWork, restFactor = 5 * time.Second, 100
	// comparingShare divides the time of comparisons in that. It includes waits for Kafka and for locks, and the same
	// rows have a backoff of their own.
	comparingShare = 10
	// maxRest bounds that rest, and the time after which the rows that have stayed are compared again.
	maxRest = 24 * time.Hour
)

// Options configure a Sweeper.
type Options struct {
	// Wait is how long a row normally stays in its table.
	Wait time.Duration
	// OpenRows finds the server and its tables.
	OpenRows func(context.Context) (*outboxread.Reader, error)
	// OpenVerifier connects to Kafka too, until the caller calls done.
	OpenVerifier func(context.Context) (_ *verify.Verifier, done func(), _ error)
	// IsDeadLetter reports whether a row may have a dead letter that waits. It does not block.
	IsDeadLetter func(table, id string) bool
	Logger       *slog.Logger
}

// Sweeper works on the tables with outbox.Policy.Swept. Its methods are safe for concurrent use.
type Sweeper struct {
	o        Options
	interval time.Duration

	mu      sync.Mutex
	tables  map[binlog.TableName]table // outlives a Run, so that a skip or a pause does not take rows off the list
	settled settledFunc                // nil unless Run is running

	recounts atomic.Int64 // calls of Recount
}

// settledFunc is afterpublish.Marker.Settled.
type settledFunc = func(binlog.TableName) time.Time

// New starts nothing.
func New(o Options) *Sweeper {
	return &Sweeper{o: o, interval: min(max(o.Wait/2, minInterval), maxInterval), tables: map[binlog.TableName]table{}}
}

// Run implements afterpublish.Options.Sweep. It retries every error, and may be called again after it has returned.
func (s *Sweeper) Run(ctx context.Context, marking *afterpublish.Options, settled settledFunc) {
	s.setSettled(settled)
	defer s.setSettled(nil)
	for rest := time.Duration(0); backoff.Sleep(ctx, rest) == nil; {
		if rest = settlePoll; settled(binlog.TableName{}).IsZero() {
			continue
		}
		began := time.Now()
		done, err := s.round(ctx, marking)
		done.took, done.troubled = time.Since(began), err != nil || len(s.Problems()) > 0
		rest = s.rest(done)
	}
}

// effort is what a round has done.
type effort struct {
	took       time.Duration
	comparing  time.Duration // the part of took that was not spent on probes
	deleted    bool
	unfinished bool // a table has reached its limit of rows
	troubled   bool // it has failed, or rows are listed
}

// rest returns the time between a round and the next. Rows fall due one by one, so deleting some is no reason to hurry.
func (s *Sweeper) rest(e effort) time.Duration {
	rest := s.interval
	switch {
	case e.unfinished:
		return max(e.took, minInterval)
	case e.troubled:
		rest = min(rest, listedInterval)
	}

	if e.deleted {
		return max(rest, e.took)
	}
	return max(rest, e.took, restAfter(e.took-e.comparing+e.comparing/comparingShare))
}

func restAfter(work time.Duration) time.Duration { return min(restFactor*(work-freeWork), maxRest) }

func (s *Sweeper) setSettled(settled settledFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settled = settled
}

// round looks at each table, and compares its rows with Kafka if some are new or it is time to try again.
func (s *Sweeper) round(ctx context.Context, marking *afterpublish.Options) (done effort, _ error) {
	err := s.eachTable(ctx, func(name binlog.TableName, t *table, before time.Time) error {
		if t.left.Rows > 0 {
			marking.WatchTopics(t.left.AbsentTopic)
		}

		if !t.needsComparison(time.Now()) {
			if !t.hasDue(false) {
				t.covered = before
			}
			return nil
		}

		began := time.Now()
		n, err := s.sweep(ctx, marking, name, t, before)
		done.comparing += time.Since(began)
		done.unfinished = done.unfinished || err == nil && t.pass.after != nil
		if err != nil { // the table's key may have changed
			t.pass = pass{}
		}
		if n > 0 {
			done.deleted = true
			s.o.Logger.Info("deleted leftover rows after finding them in Kafka",
				"table", name.String(), "rows", n)
		}
		if errors.Is(err, cleanup.ErrHeld) || ctx.Err() != nil {
			return err
		}
		if t.attempted(err) {
			s.o.Logger.Warn("cannot delete leftover rows; retrying",
				"table", name.String(), "err", err.Error())
		}
		return err
	})
	return done, err
}

// eachTable probes the tables that are settled, and passes each to work. It returns the errors of all.
func (s *Sweeper) eachTable(ctx context.Context, work func(binlog.TableName, *table, time.Time) error) error {
	rows, err := s.o.OpenRows(ctx)
	if err != nil {
		return err
	}
	var session outboxread.Session
	defer session.Close()
	var errs []error
	present := map[binlog.TableName]bool{}
	for i := range rows.Tables {
		source := &rows.Tables[i]
		present[source.Name] = source.Policy.Swept
		recounts := s.recounts.Load()
		t, settled := s.load(source.Name)
		if !source.Policy.Swept || settled.IsZero() {
			continue
		}
		name := router.TableName(source.Name).String()
		t.isDeadLetter = func(id string) bool { return s.o.IsDeadLetter(name, id) }

		// A row's own time is a little earlier than its commit.
		before := settled.Add(-min(s.interval, listedInterval))
		probe := func() error { return t.probe(ctx, rows, source, before, &session) }
		err := probe() // marking reports a table that cannot be read
		if err == nil {
			err = work(source.Name, &t, before)
			s.storeFresh(source.Name, &t, recounts, probe)
		}
		errs = append(errs, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.tables, func(name binlog.TableName, _ table) bool { return !present[name] })
	return errors.Join(errs...)
}

// load returns a copy of what is known about a table, and the time through which it is settled.
func (s *Sweeper) load(name binlog.TableName) (table, time.Time) {
	s.mu.Lock()
	t, settled := s.tables[name], s.settled
	s.mu.Unlock()
	if settled == nil {
		return t, time.Time{}
	}
	return t, settled(name)
}

// storeFresh stores a table that was loaded after that many recounts. After a further one it probes the table again,
// or it would list the rows that a command has deleted meanwhile.
func (s *Sweeper) storeFresh(name binlog.TableName, t *table, recounts int64, probe func() error) {
	for !s.store(name, *t, recounts) {
		recounts = s.recounts.Load()
		_ = probe() // after an error they stay listed until the next round
	}
}

// store reports false, and stores nothing, if there were more recounts than that.
func (s *Sweeper) store(name binlog.TableName, t table, recounts int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recounts.Load() != recounts {
		return false
	}
	if s.settled != nil {
		s.tables[name] = t
	}
	return true
}

// sweep deletes the rows of a table that Kafka has, and notes the others in t.
func (s *Sweeper) sweep(
	ctx context.Context, marking *afterpublish.Options, name binlog.TableName, t *table, before time.Time,
) (deleted int64, err error) {
	v, done, err := s.o.OpenVerifier(ctx)
	if err != nil {
		return 0, err
	}
	defer done()
	defer context.AfterFunc(ctx, done)() // a request to Kafka must not delay a stop
	v.Marking = marking
	round, met := t.nextRound(time.Now())
	report, err := v.CompareLeftovers(ctx, verify.Leftovers{
		Table: router.TableName(name), Before: before, Lead: t.lead, OnlyOwn: true, Round: round,
	})
	if err != nil {
		return 0, err
	}
	defer report.Close()

	found := result{Outcome: report.Outcome(), lead: report.Lead(), met: len(met)}
	if deleted, err = report.DeleteDelivered(ctx); err != nil {
		return deleted, err
	}
	found.left, found.refused = report.Left(), deleted < report.Deletable()

	t.ended(found, s.interval, time.Now())
	if found.Next == nil {
		t.covered = before
	}
	return deleted, nil
}

// Recount looks at the tables at once, after a command has deleted rows. It compares none, but the next round
// retries those that are listed.
func (s *Sweeper) Recount(ctx context.Context) {
	s.recounts.Add(1)
	_ = s.eachTable(ctx, func(_ binlog.TableName, t *table, _ time.Time) error { // after an error they stay listed
		t.retryAt = time.Time{}
		return nil
	})
}
