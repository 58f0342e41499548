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
	// Rounds are half of Options.Wait apart, within these limits. While rows are listed, they are at most problemInterval.
	minInterval, maxInterval, problemInterval = time.Second, time.Hour, time.Minute
	// readyPollInterval is how often a round that is due asks whether it may begin.
	readyPollInterval = 250 * time.Millisecond
	// A round that takes longer than workWithoutPause, and deletes nothing, is followed by pauseFactor times the excess.
	workWithoutPause, pauseFactor = 5 * time.Second, 100
	// comparisonTimeDivisor divides the time of comparisons in that. It includes waits for Kafka and for locks, and the same
	// rows have a backoff of their own.
	comparisonTimeDivisor = 10
	// maxPause bounds that rest, and the time after which the rows that have stayed are compared again.
	maxPause = 24 * time.Hour
)

// Options configure a Sweeper.
type Options struct {
	// UsualRowLifetime is how long a row normally stays in its table.
	UsualRowLifetime time.Duration
	// OpenRows finds the server and its tables.
	OpenRows func(context.Context) (*outboxread.Reader, error)
	// OpenVerifier connects to Kafka too, until the caller calls done.
	OpenVerifier func(context.Context) (_ *verify.Verifier, done func(), _ error)
	// HasDeadLetter reports whether a row may have a dead letter that waits. It does not block.
	HasDeadLetter func(table, id string) bool
	Logger        *slog.Logger
}

// Sweeper works on the tables with outbox.Policy.Swept. Its methods are safe for concurrent use.
type Sweeper struct {
	o        Options
	interval time.Duration

	mu             sync.Mutex
	tables         map[binlog.TableName]tableState // outlives a Run, so that a skip or a pause does not take rows off the list
	cleanedThrough cleanedThroughFunc              // nil unless Run is running

	recounts atomic.Int64 // calls of Recount
}

// cleanedThroughFunc is afterpublish.Marker.Settled.
type cleanedThroughFunc = func(binlog.TableName) time.Time

// New starts nothing.
func New(o Options) *Sweeper {
	return &Sweeper{o: o, interval: min(max(o.UsualRowLifetime/2, minInterval), maxInterval), tables: map[binlog.TableName]tableState{}}
}

// Run implements afterpublish.Options.Sweep. It retries every error, and may be called again after it has returned.
func (s *Sweeper) Run(ctx context.Context, marking *afterpublish.Options, cleanedThrough cleanedThroughFunc) {
	s.setCleanedThrough(cleanedThrough)
	defer s.setCleanedThrough(nil)
	for pause := time.Duration(0); backoff.Sleep(ctx, pause) == nil; {
		if pause = readyPollInterval; cleanedThrough(binlog.TableName{}).IsZero() {
			continue
		}
		began := time.Now()
		done, err := s.runRound(ctx, marking)
		done.took, done.hasProblems = time.Since(began), err != nil || len(s.Problems()) > 0
		pause = s.pauseAfter(done)
	}
}

// roundStats is what a round has done.
type roundStats struct {
	took            time.Duration
	comparisonTime  time.Duration // the part of took that was not spent on probes
	deletedRows     bool
	reachedRowLimit bool // a table has reached its limit of rows
	hasProblems     bool // it has failed, or rows are listed
}

// pauseAfter returns the time between a round and the next. Rows fall due one by one, so deleting some is no reason to hurry.
func (s *Sweeper) pauseAfter(e roundStats) time.Duration {
	pause := s.interval
	switch {
	case e.reachedRowLimit:
		return max(e.took, minInterval)
	case e.hasProblems:
		pause = min(pause, problemInterval)
	}

	if e.deletedRows {
		return max(pause, e.took)
	}
	return max(pause, e.took, pauseForWork(e.took-e.comparisonTime+e.comparisonTime/comparisonTimeDivisor))
}

func pauseForWork(work time.Duration) time.Duration {
	return min(pauseFactor*(work-workWithoutPause), maxPause)
}

func (s *Sweeper) setCleanedThrough(cleanedThrough cleanedThroughFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cleanedThrough = cleanedThrough
}

// runRound looks at each table, and compares its rows with Kafka if some are new or it is time to try again.
func (s *Sweeper) runRound(ctx context.Context, marking *afterpublish.Options) (done roundStats, _ error) {
	err := s.probeEachTable(ctx, func(name binlog.TableName, t *tableState, before time.Time) error {
		if t.leftovers.Count > 0 {
			marking.WatchTopics(t.leftovers.AbsentTopic)
		}

		if !t.needsComparison(time.Now()) {
			if !t.hasRowsToCompare(false) {
				t.comparedThrough = before
			}
			return nil
		}

		began := time.Now()
		n, err := s.sweepTable(ctx, marking, name, t, before)
		done.comparisonTime += time.Since(began)
		done.reachedRowLimit = done.reachedRowLimit || err == nil && t.scan.resumeAfter != nil
		if err != nil { // the table's key may have changed
			t.scan = tableScan{}
		}
		if n > 0 {
			done.deletedRows = true
			s.o.Logger.Info("deleted leftover rows after finding them in Kafka",
				"table", name.String(), "rows", n)
		}
		if errors.Is(err, cleanup.ErrBlocked) || ctx.Err() != nil {
			return err
		}
		if t.recordAttempt(err) {
			s.o.Logger.Warn("cannot delete leftover rows; retrying",
				"table", name.String(), "err", err.Error())
		}
		return err
	})
	return done, err
}

// probeEachTable probes the tables that are settled, and passes each to work. It returns the errors of all.
func (s *Sweeper) probeEachTable(ctx context.Context, work func(binlog.TableName, *tableState, time.Time) error) error {
	rows, err := s.o.OpenRows(ctx)
	if err != nil {
		return err
	}
	var session outboxread.ConnCache
	defer session.Close()
	var errs []error
	present := map[binlog.TableName]bool{}
	for i := range rows.Tables {
		source := &rows.Tables[i]
		present[source.Name] = source.Policy.Swept
		recounts := s.recounts.Load()
		t, cleanedThrough := s.loadTable(source.Name)
		if !source.Policy.Swept || cleanedThrough.IsZero() {
			continue
		}
		name := router.TableName(source.Name).String()
		t.hasDeadLetter = func(id string) bool { return s.o.HasDeadLetter(name, id) }

		// A row's own time is a little earlier than its commit.
		before := cleanedThrough.Add(-min(s.interval, problemInterval))
		probe := func() error { return t.probe(ctx, rows, source, before, &session) }
		err := probe() // marking reports a table that cannot be read
		if err == nil {
			err = work(source.Name, &t, before)
			s.storeOrProbeAgain(source.Name, &t, recounts, probe)
		}
		errs = append(errs, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.tables, func(name binlog.TableName, _ tableState) bool { return !present[name] })
	return errors.Join(errs...)
}

// loadTable returns a copy of what is known about a table, and the time through which it is settled.
func (s *Sweeper) loadTable(name binlog.TableName) (tableState, time.Time) {
	s.mu.Lock()
	t, cleanedThrough := s.tables[name], s.cleanedThrough
	s.mu.Unlock()
	if cleanedThrough == nil {
		return t, time.Time{}
	}
	return t, cleanedThrough(name)
}

// storeOrProbeAgain stores a table that was loaded after that many recounts. After a further one it probes the table again,
// or it would list the rows that a command has deleted meanwhile.
func (s *Sweeper) storeOrProbeAgain(name binlog.TableName, t *tableState, recounts int64, probe func() error) {
	for !s.storeUnlessRecounted(name, *t, recounts) {
		recounts = s.recounts.Load()
		_ = probe() // after an error they stay listed until the next round
	}
}

// storeUnlessRecounted reports false, and stores nothing, if there were more recounts than that.
func (s *Sweeper) storeUnlessRecounted(name binlog.TableName, t tableState, recounts int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recounts.Load() != recounts {
		return false
	}
	if s.cleanedThrough != nil {
		s.tables[name] = t
	}
	return true
}

// sweepTable deletes the rows of a table that Kafka has, and notes the others in t.
func (s *Sweeper) sweepTable(
	ctx context.Context, marking *afterpublish.Options, name binlog.TableName, t *tableState, before time.Time,
) (deleted int64, err error) {
	v, done, err := s.o.OpenVerifier(ctx)
	if err != nil {
		return 0, err
	}
	defer done()
	defer context.AfterFunc(ctx, done)() // a request to Kafka must not delay a stop
	v.Marking = marking
	round, skippedSeen := t.nextRound(time.Now())
	report, err := v.CompareLeftovers(ctx, verify.LeftoverRequest{
		Table: router.TableName(name), Before: before, TimeSkew: t.clockLead, KeepsRowsBeforeStart: true, LeftoverRound: round,
	})
	if err != nil {
		return 0, err
	}
	defer report.Close()

	found := roundResult{RoundResult: report.RoundResult(), clockLead: report.TimeSkew(), skippedSeen: len(skippedSeen)}
	if deleted, err = report.DeleteDelivered(ctx); err != nil {
		return deleted, err
	}
	found.leftovers, found.someDeletesRefused = report.Remaining(), deleted < report.DeletableCount()

	t.recordRound(found, s.interval, time.Now())
	if found.NextKey == nil {
		t.comparedThrough = before
	}
	return deleted, nil
}

// Recount looks at the tables at once, after a command has deleted rows. It compares none, but the next round
// retries those that are listed.
func (s *Sweeper) Recount(ctx context.Context) {
	s.recounts.Add(1)
	_ = s.probeEachTable(ctx, func(_ binlog.TableName, t *tableState, _ time.Time) error { // after an error they stay listed
		t.retryAt = time.Time{}
		return nil
	})
}
