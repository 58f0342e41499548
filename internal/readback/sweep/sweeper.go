// Package sweep implements the sweeper, which runs in the active relay and deletes leftover rows. With action: delete,
// the marker deletes the rows that it finds in the binlog. If the table has the audit or a delayed delete, the marker
// leaves behind the rows that a snapshot, a redrive or a repair has published. It also misses the rows whose binlog was
// purged.
//
// The Sweeper works in rounds. A round first probes each table: it reads up to 1,000 rows that should already be gone.
// Only if the probe finds new rows, or a retry is due, does the round compare the table with Kafka, using package
// verify. It deletes the rows whose records are in Kafka, and reports the others as a problem. The Sweeper stores
// nothing in the checkpoint, because probing finds the same rows again after a restart or on another instance.
package sweep

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

const (
	// minInterval and maxInterval limit the interval between rounds, which is otherwise half of Options.UsualRowLifetime.
	// While there is a problem, the interval is at most problemInterval, so that the status soon shows when the rows are
	// gone.
	minInterval, maxInterval, problemInterval = time.Second, time.Hour, time.Minute
	// readyPollInterval is how often Run checks whether the marker is ready, when a round is due but cannot start yet.
	readyPollInterval = 250 * time.Millisecond
	// workWithoutPause and pauseFactor limit the load from rounds that delete nothing. If such a round works for longer
	// than workWithoutPause, the next round waits pauseFactor times the excess. For example, 8 seconds of work are
	// followed by a pause of 300 seconds.
	workWithoutPause, pauseFactor = 5 * time.Second, 100
	// comparisonTimeDivisor makes only a tenth of the time of comparisons count as work for that pause. A comparison may
	// spend its time waiting for Kafka or for locks, and repeated comparisons of the same rows already have their own
	// backoff.
	comparisonTimeDivisor = 10
	// maxPause limits that pause. It also limits the delay before rows that could not be deleted are compared again.
	maxPause = 24 * time.Hour
)

// Options configure a Sweeper.
type Options struct {
	// UsualRowLifetime is how long a row normally stays in its table.
	UsualRowLifetime time.Duration
	// OpenRows finds the MySQL server and its outbox tables, and returns a reader for their rows.
	OpenRows func(context.Context) (*outboxread.Reader, error)
	// OpenVerifier returns a verifier that is connected to MySQL and Kafka. done closes the connections. It must be safe
	// to call done more than once, and concurrently.
	OpenVerifier func(context.Context) (_ *verify.Verifier, done func(), _ error)
	// HasDeadLetter reports whether a row may have a pending dead letter. It must not block.
	HasDeadLetter func(table, id string) bool
	Logger        *slog.Logger
}

// Sweeper deletes and reports the leftover rows of the tables whose policy has Swept set. Its methods are safe for
// concurrent use.
//
// Run and Recount may work on the tables at the same time, both through probeEachTable. Each changes its own copy of a
// table's state and then stores the copy, so the later store wins. storeOrProbeAgain keeps such a store from undoing a
// recount of the rows.
type Sweeper struct {
	o        Options
	interval time.Duration // the usual time between two rounds

	mu sync.Mutex
	// tables is kept from one call of Run to the next. A skip or a pause interrupts Run, and the reported rows must not
	// disappear from the status because of that.
	tables         map[catalog.TableName]tableState
	cleanedThrough cleanedThroughFunc // nil unless Run is running

	recounts  atomic.Int64 // the number of calls of Recount so far
	hasResult atomic.Bool  // a round has finished with all tables, or has found a problem
}

// cleanedThroughFunc is the type of afterpublish.Marker.CleanedThrough. The function returns the time up to which the
// marker has finished with a table's rows, so any older row is a leftover row. It returns the zero time while the table
// must not be swept, for example because the relay is behind the binlog.
type cleanedThroughFunc = func(catalog.TableName) time.Time

// New returns a Sweeper, which does nothing until Run is called.
func New(o Options) *Sweeper {
	return &Sweeper{
		o: o, interval: min(max(o.UsualRowLifetime/2, minInterval), maxInterval),
		tables: map[catalog.TableName]tableState{},
	}
}

// Run runs rounds until ctx ends. It implements afterpublish.Options.Sweep, so the marker calls it and passes its own
// options, which are used for deleting. After an error, a later round tries again. Run may be called again after it has
// returned.
func (s *Sweeper) Run(ctx context.Context, marking *afterpublish.Options, cleanedThrough cleanedThroughFunc) {
	s.setCleanedThrough(cleanedThrough)
	defer s.setCleanedThrough(nil)

	for pause := time.Duration(0); backoff.Sleep(ctx, pause) == nil; {
		// The empty table name asks whether the marker is ready at all, regardless of any particular table.
		if pause = readyPollInterval; cleanedThrough(catalog.TableName{}).IsZero() {
			continue
		}

		began := time.Now()
		done, err := s.runRound(ctx, marking)
		isReported := len(s.Problems()) > 0
		done.took, done.hasProblems = time.Since(began), err != nil || isReported
		if isReported || err == nil && !done.reachedRowLimit {
			s.hasResult.Store(true)
		}
		pause = s.pauseAfter(done)
	}
}

// roundStats has the facts about a round that determine the pause after it.
type roundStats struct {
	took            time.Duration
	comparisonTime  time.Duration // the part of took that was spent on comparing and deleting
	deletedRows     bool
	reachedRowLimit bool // a table has more rows to compare than one round may read
	hasProblems     bool // the round has failed, or the Sweeper reports a problem
}

// pauseAfter returns how long to wait before the next round. The pause is never shorter than the round. Only a round
// that has reached its row limit is continued early. Deleting some rows does not shorten the pause, because rows can
// fall due continuously, and the rounds would then never stop.
func (s *Sweeper) pauseAfter(stats roundStats) time.Duration {
	pause := s.interval
	switch {
	case stats.reachedRowLimit:
		return max(stats.took, minInterval)
	case stats.hasProblems:
		pause = min(pause, problemInterval)
	}

	if stats.deletedRows {
		return max(pause, stats.took)
	}
	return max(pause, stats.took, pauseForWork(stats.took-stats.comparisonTime+stats.comparisonTime/comparisonTimeDivisor))
}

// pauseForWork returns the pause that a round without deletes must take after the given time of work. The result is
// negative if the work was shorter than workWithoutPause.
func pauseForWork(work time.Duration) time.Duration {
	return min(pauseFactor*(work-workWithoutPause), maxPause)
}

func (s *Sweeper) setCleanedThrough(cleanedThrough cleanedThroughFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cleanedThrough = cleanedThrough
}

// runRound probes each table, and sweeps the tables that have an unfinished scan, new leftover rows or a retry that is
// due.
func (s *Sweeper) runRound(ctx context.Context, marking *afterpublish.Options) (done roundStats, _ error) {
	err := s.probeEachTable(ctx, func(name catalog.TableName, t *tableState, dueBefore time.Time) error {
		// Keep the topic survey running while rows remain, so that the relay notices if their topic is created again.
		if t.leftovers.Count > 0 {
			marking.WatchTopics(t.leftovers.AbsentTopic)
		}

		if !t.needsComparison(time.Now()) {
			// The table counts as compared up to dueBefore, unless a new row still waits for its first comparison.
			const includeCompared = false
			if !t.hasRowsToCompare(includeCompared) {
				t.comparedThrough = dueBefore
			}
			return nil
		}

		began := time.Now()
		n, err := s.sweepTable(ctx, marking, name, t, dueBefore)
		done.comparisonTime += time.Since(began)
		done.reachedRowLimit = done.reachedRowLimit || err == nil && t.scan.resumeAfter != nil
		if err != nil { // start the scan again, because a changed primary key would make its position invalid
			t.scan = tableScan{}
		}
		if n > 0 {
			done.deletedRows = true
			s.o.Logger.Info("deleted leftover rows after finding them in Kafka",
				"table", name.String(), "rows", n)
		}

		// ErrBlocked means that no rows may be deleted at present, for example while a possible loss is open. Neither that
		// refusal nor a stop of the relay counts as a failure of the table.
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

// probeEachTable probes each swept table for which the marker is ready, calls work, and stores the table's new state,
// even if work fails. work receives a copy of the state, which it may change, and the time dueBefore. A row that was
// written before that time is due: the marker should have deleted it. If the probe fails, work is not called and the
// stored state stays as it was. An error in one table does not stop the others, and the result joins all errors.
func (s *Sweeper) probeEachTable(
	ctx context.Context, work func(catalog.TableName, *tableState, time.Time) error,
) error {
	rows, err := s.o.OpenRows(ctx)
	if err != nil {
		return err
	}
	var session outboxread.ConnCache
	defer session.Close()

	var errs []error
	present := map[catalog.TableName]bool{}
	for i := range rows.Tables {
		source := &rows.Tables[i]
		present[source.Name] = source.Policy.Swept
		recounts := s.recounts.Load()
		t, cleanedThrough := s.loadTable(source.Name)
		// Swept is set for action: delete with the audit or a delay. A zero time means that the marker is not ready.
		if !source.Policy.Swept || cleanedThrough.IsZero() {
			continue
		}

		name := router.TableName(source.Name).String()
		t.hasDeadLetter = func(id string) bool { return s.o.HasDeadLetter(name, id) }

		// cleanedThrough is a commit time, but the probe reads a row's time column, which is set a little before the commit.
		// Subtract a margin, so that rows which the marker is about to delete do not look like leftover rows.
		dueBefore := cleanedThrough.Add(-min(s.interval, problemInterval))
		probe := func() error { return t.probe(ctx, rows, source, dueBefore, &session) }
		err := probe() // not stored as a problem, because the marker already reports a table that cannot be read
		if err == nil {
			err = work(source.Name, &t, dueBefore)
			s.storeOrProbeAgain(source.Name, &t, recounts, probe)
		}
		errs = append(errs, err)
	}

	// Forget the tables that no longer exist or are no longer swept.
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.tables, func(name catalog.TableName, _ tableState) bool { return !present[name] })
	return errors.Join(errs...)
}

// loadTable returns a copy of a table's state, and the time up to which the marker has finished with the table. The
// time is zero if the table must not be swept now, or if Run is not running.
func (s *Sweeper) loadTable(name catalog.TableName) (tableState, time.Time) {
	s.mu.Lock()
	t, cleanedThrough := s.tables[name], s.cleanedThrough
	s.mu.Unlock()

	if cleanedThrough == nil {
		return t, time.Time{}
	}
	return t, cleanedThrough(name)
}

// storeOrProbeAgain stores t as the state of a table. recounts is the value that s.recounts had just before t was
// loaded. If Recount has been called since, a command has deleted rows that t may still count, and storing t would
// bring them back into the status. In that case the method first calls probe, which updates t.
func (s *Sweeper) storeOrProbeAgain(name catalog.TableName, t *tableState, recounts int64, probe func() error) {
	for !s.storeUnlessRecounted(name, *t, recounts) {
		recounts = s.recounts.Load()
		_ = probe() // after an error, the deleted rows are reported until the next round
	}
}

// storeUnlessRecounted stores t as the state of a table, unless s.recounts no longer equals recounts, in which case it
// returns false. If Run is not running, it discards t instead of storing it.
func (s *Sweeper) storeUnlessRecounted(name catalog.TableName, t tableState, recounts int64) bool {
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

// sweepTable compares the rows of a table that were written before dueBefore with Kafka, and deletes the rows whose
// records it finds. A row that has changed since the comparison is kept. sweepTable records the remaining rows in t. If
// the table has more rows than one round may read, the next call continues with the rest. After an error, t has no
// result from this round, but deleted still counts the rows that were deleted.
func (s *Sweeper) sweepTable(
	ctx context.Context, marking *afterpublish.Options, name catalog.TableName, t *tableState, dueBefore time.Time,
) (deleted int64, err error) {
	v, done, err := s.o.OpenVerifier(ctx)
	if err != nil {
		return 0, err
	}
	defer done()
	defer context.AfterFunc(ctx, done)() // closing the connections interrupts a Kafka request that would delay a stop
	v.Marking = marking

	// round selects the rows to compare. It skips the rows that earlier scans could not delete, unless their retry is due.
	// While the comparison runs, skippedSeen collects the skipped rows that are still in the table. If some are gone, the
	// reported count is outdated, and recordRound makes the next scan compare all rows.
	//
	// Rows from before the relay's first start are kept, unless a snapshot has published them.
	round, skippedSeen := t.nextRound(time.Now())
	report, err := v.CompareLeftovers(ctx, verify.LeftoverRequest{
		Table: router.TableName(name), Before: dueBefore, TimeSkew: t.timeSkew, KeepsRowsBeforeStart: true,
		LeftoverRound: round,
	})
	if err != nil {
		return 0, err
	}
	defer report.Close()

	found := roundResult{RoundResult: report.RoundResult(), timeSkew: report.TimeSkew(), skippedSeen: len(skippedSeen)}
	if deleted, err = report.DeleteDelivered(ctx); err != nil {
		return deleted, err
	}
	// Remaining must be called after DeleteDelivered, which adds the rows that it could not delete.
	found.leftovers, found.someDeletesRefused = report.Remaining(), deleted < report.DeletableCount()

	t.recordRound(found, s.interval, time.Now())
	if found.NextKey == nil { // the comparison has reached the end of the table
		t.comparedThrough = dueBefore
	}
	return deleted, nil
}

// Recount probes the tables at once, so that the status no longer counts the rows that a command such as fix has just
// deleted. It does not compare rows with Kafka, but it clears retryAt, which makes the next round compare the remaining
// rows again. It changes no table's state unless Run is running.
func (s *Sweeper) Recount(ctx context.Context) {
	s.recounts.Add(1)

	// An error can be ignored. The deleted rows are then reported until the next round.
	_ = s.probeEachTable(ctx, func(_ catalog.TableName, t *tableState, _ time.Time) error {
		t.retryAt = time.Time{}
		return nil
	})
}
