package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/backoff"
)

const (
	// missingGTIDsWait is how long a server may lack transactions before that is an error: the time a replica takes to stop.
	missingGTIDsWait = time.Second
	// groupMissingGTIDsWait replaces it in a group or a Galera cluster, whose writable members may have a backlog to apply.
	groupMissingGTIDsWait = 10 * time.Second
	comparePause          = 100 * time.Millisecond
)

// positionChange is what the position must lose and gain before a server can continue from it. Unused sets are nil.
type positionChange struct {
	errant   *gtid.Set // read, without outbox rows, and absent from the server
	deleted  *gtid.Set // read in MariaDB domains that the server has deleted
	regained *gtid.Set // removed as errant earlier, and purged by this server
	lost     *gtid.Set // read, but lost by the server; needs Options.ContinueDiverged
	gap      *gtid.Set // purged before they were read; needs Options.SkipGap

	divergenceLoss, gapLoss *loss.Loss // the unread rows that lost and gap may pass
	resetLoss               *loss.Loss // the unread rows of a binlog that has started again
	readsArchive            bool       // the next transactions come from Login.BinlogDir
}

// CanResume returns nil if a Reader could continue on this server without a policy, or else the error that it would
// meet. It uses only Start, Place, Servers, Tables and Primary of the options. It may block for seconds, and
// reads all that it needs of Login.BinlogDir. Lost, if set, receives the possible losses that the Reader would report.
func (c *Conn) CanResume(ctx context.Context, s *Server, o Options) error {
	if o.Start.Kind() == gtid.KindMariaDB && c.mariaDB() {
		s.Purged.AddSet(c.unloggedAfter(ctx, s, o))
	}
	r, change, err := c.tryPosition(ctx, s, o)
	if change.resetLoss != nil && o.Lost != nil {
		o.Lost(*change.resetLoss)
	}
	if err != nil {
		return err
	}
	var unverified *loss.Loss
	if change.readsArchive {
		r.applyPositionChange(s, change)
		unverified, err = c.readsThroughArchive(ctx, s, r.gtids.seen, o.Place)
	} else {
		unverified, err = r.passedAnonymous(ctx, c, s)
	}
	if unverified != nil && o.Lost != nil {
		o.Lost(*unverified)
	}
	return err
}

// LostHistory returns the possible loss of leaving a position whose history s does not have, as after a reset or a
// restore, or nil. The same GTIDs and offsets then name other transactions, so even a move back may pass unread ones.
// The same goes if what would show the history is purged. It uses the options of CanResume, and takes as long.
func (c *Conn) LostHistory(ctx context.Context, s *Server, o Options) (*loss.Loss, error) {
	r, change, err := c.tryPosition(ctx, s, o)
	if err == nil && change.readsArchive {
		r.applyPositionChange(s, change)
		_, err = c.readsThroughArchive(ctx, s, r.gtids.seen, o.Place)
	}
	switch halt, ok := errors.AsType[*SourceError](err); {
	case !ok:
		return change.resetLoss, err
	case halt.Reason == ReasonDiverged:
		return halt.Unread, nil
	case halt.Reason == ReasonBinlogReset:
		return rewrittenLoss(s), nil
	case halt.Reason == ReasonOtherServer, halt.Reason == ReasonPositionKind:
		detail := "the position was of another server than the one at " + s.Address
		return &loss.Loss{Reason: loss.OtherServer, Detail: detail}, nil
	case halt.Reason == ReasonPurged && halt.Missing != nil:
		detail := "the server at " + s.Address + " has purged the binlogs that would show whether it was reset"
		return &loss.Loss{Reason: loss.Purged, Detail: detail}, nil
	}
	return nil, err
}

// tryPosition compares the server with a position, as the first connect of a Reader without policies would.
func (c *Conn) tryPosition(ctx context.Context, s *Server, o Options) (r *Reader, change positionChange, err error) {
	r, err = newReader(Options{Start: o.Start, Place: o.Place, Servers: o.Servers, Tables: o.Tables, Primary: o.Primary})
	if err != nil {
		return nil, change, err
	}
	report, err := c.checkServer(s, nil, false)
	if err != nil {
		return nil, change, err
	}
	r.gtids.mustProbeReuse = true
	change, err = r.comparePosition(ctx, c, s, report)
	return r, change, err
}

// comparePosition checks the server against the position. The server itself would check only GTIDs of its own UUID. A policy
// that abandons transactions applies only after every other server has been tried.
func (r *Reader) comparePosition(
	ctx context.Context, c *Conn, s *Server, report *servercheck.Report,
) (change positionChange, err error) {
	defer func() {
		if e, ok := errors.AsType[*SourceError](err); ok {
			e.writable = !s.ReadOnly
		}
	}()
	if err := r.chooseFlavor(ctx, c, s); err != nil {
		return change, err
	}
	read := r.gtids.seen
	if f, ok := r.flavor.(*mariaDBFlavor); ok {
		if change.deleted, err = f.deletedPart(ctx, c, s); err != nil {
			return change, err
		}
		read = gtid.Minus(read, change.deleted)
	}
	if suspect := r.servers.filteredEarlier(s, read); !suspect.IsEmpty() {
		return change, &SourceError{
			Reason: ReasonFiltered, Missing: suspect, Retry: true,
			Detail: fmt.Sprintf("the server at %s had a filter that may have dropped outbox rows from the transactions %s",
				s.Address, suspect),
			Hint: "add the primary to source.address and restart, so that the relay reads these transactions there",
		}
	}
	// A server that shares nothing with the position is the wrong one, whatever the position consists of.
	if errant := r.servers.errantIn(gtid.Minus(read, s.Executed)); !errant.IsEmpty() && !errant.Equal(read) {
		change.errant, read = errant, gtid.Minus(read, errant)
	}
	switch diverged, err := r.findDivergence(ctx, c, s, report, read); {
	case err != nil:
		return change, err
	case diverged == nil:
	case r.rowless.coversDivergence(s, diverged):
		if !r.retry.rotation.All() {
			return change, tryOthersFirst(diverged.Detail)
		}
		r.metrics.diverged.Set(0)
		read = gtid.Minus(read, diverged.Lost)
		change.errant = cmp.Or(change.errant, new(gtid.Set))
		change.errant.AddSet(diverged.Lost)
	case !r.o.ContinueDiverged:
		return change, diverged
	case !r.retry.rotation.All():
		return change, tryOthersFirst(diverged.Detail)
	default:
		change.lost, change.divergenceLoss = diverged.Lost, diverged.Unread
	}
	if regained := r.servers.forgottenIn(gtid.Minus(s.Purged, read)); !regained.IsEmpty() {
		change.regained, read = regained, read.Clone()
		read.AddSet(regained)
	}
	file, purged, err := r.findGapOrArchivedFile(ctx, c, s, read)
	change.readsArchive = file != nil
	if purged == nil {
		r.metrics.gap.Set(float64(gtid.Minus(s.Purged, read).Count()))
		if err == nil && change.lost == nil {
			change.resetLoss = r.detectBinlogReset(ctx, c, s, report)
		}
		return change, err
	}
	r.metrics.gap.Set(float64(purged.Missing.Count()))
	r.explainIfCopiedServer(purged, s, report)
	purged.Unread.From = r.gapStartTime(ctx, c, s, purged.Missing)
	purged.Unread.To = c.latestCommit(ctx, s, purged.Missing)
	switch {
	case !r.o.SkipGap:
		if r.o.Own != (TableName{}) {
			purged.Detail += "; one of them may be the save that stored this checkpoint in " + r.o.Own.String()
		}
		return change, purged
	case !r.retry.rotation.All() || len(r.retry.fallbacks) > 0:
		return change, tryOthersFirst(purged.Detail)
	}
	change.gap, change.gapLoss = purged.Missing, purged.Unread
	return change, nil
}

// findDivergence describes the transactions that were read and that the server has lost; it returns nil if there are none.
func (r *Reader) findDivergence(
	ctx context.Context, c *Conn, s *Server, report *servercheck.Report, read *gtid.Set,
) (*SourceError, error) {
	err := c.HasExecuted(ctx, s, read)
	missing := gtid.Minus(read, s.Executed)
	r.metrics.diverged.Set(float64(missing.Count()))
	var diverged *SourceError
	if err != nil && (!errors.As(err, &diverged) || diverged.Reason != ReasonDiverged) {
		return nil, err
	}
	// No dump will verify the sample before a halt, and a skip forgets it.
	r.gtids.mustProbeReuse = r.gtids.mustProbeReuse || diverged != nil || !read.ContainsSet(s.Purged)
	reused, err := r.flavor.replaced(ctx, c, s, report)
	if err != nil {
		return nil, err
	}
	switch lacked := gtid.Intersect(read, r.retry.lacked[serverAt{s.UUID, s.Address}]); {
	case !reused.IsEmpty(), !missing.ContainsSet(lacked):
		reused.AddSet(missing)
		reused.AddSet(lacked)
		r.metrics.diverged.Set(float64(reused.Count()))
		diverged = reusedGTIDsError(s, report, r.gtids.location, read, reused)
	case diverged == nil:
		return nil, nil
	case r.gtids.hasSample() && missing.Contains(r.gtids.location.Last):
		diverged.Retry = true // if these GTIDs come back for other transactions, the sample shows it
	}
	if !diverged.Retry && diverged.Lost != nil {
		r.retry.lacked[serverAt{s.UUID, s.Address}] = diverged.Lost
	}
	if diverged.Unread == nil && r.seemsResetOrRestored(ctx, c, s, read, missing) {
		diverged.advise(stepsRewritten).Unread = rewrittenLoss(s)
	}
	if diverged.Unread != nil {
		diverged.Unread.From = r.lastCommit()
	}
	return diverged, nil
}

// HasExecuted verifies that the server has executed a set, waiting a moment if needed, and refreshes s.Executed. It
// returns a *SourceError if the server has diverged, and a transient error if the transactions may still come.
func (c *Conn) HasExecuted(ctx context.Context, s *Server, set *gtid.Set) error {
	if err := c.checkKind(s, set); err != nil {
		return err
	}
	if set.Kind() == gtid.KindFile {
		return c.hasOffsets(ctx, s, set)
	}
	if s.deleted != nil {
		set = gtid.Minus(set, s.deleted)
	}
	if s.Executed.ContainsSet(set) {
		return nil
	}
	for began := time.Now(); ; {
		waited := time.Since(began)
		// In this order: a transaction moves from the relay log to gtid_owned, and from there to gtid_executed.
		report, err := c.checkServer(s, nil, false)
		if err != nil {
			return err
		}
		committing, err := c.committingGTIDs(ctx)
		if err != nil {
			return fmt.Errorf("reading gtid_owned at %s: %w", s.Address, err)
		}
		executed, err := c.Executed(ctx, queryTimeout)
		if err != nil {
			return fmt.Errorf("the server at %s: %w", s.Address, err)
		}
		s.Executed = executed
		s.Executed = s.withPredecessors(set)
		missing := gtid.Minus(set, s.Executed)
		inCluster := report.Group != "" || report.Galera()
		switch behind, stopped := report.MayCatchUp(executed); {
		case missing.IsEmpty():
			return nil
		case waited <= missingGTIDsWait:
		case stopped:
			return problem.Wrap(fmt.Errorf("the replica at %s is missing transactions that the relay has already read "+
				"(%s), and its applier is stopped", s.Address, missing), problem.Run(problem.Fix, "start the applier with",
				"START REPLICA SQL_THREAD;"))
		case behind:
			return fmt.Errorf("the replica at %s has not yet executed transactions that the relay has read: %s",
				s.Address, missing)
		case committing.ContainsSet(missing):
			return fmt.Errorf("the server at %s is still committing %s, which the relay has read; "+
				"check whether it is waiting for a semi-synchronous replica", s.Address, missing)
		case !inCluster || waited > groupMissingGTIDsWait:
			e := divergedError(s, report, set, missing)
			e.Retry = !mayReuseGTIDs(s, report, missing)
			return e
		}
		if err := backoff.Sleep(ctx, comparePause); err != nil {
			return err
		}
	}
}

var ownerThread = regexp.MustCompile(`#\d+`)

// committingGTIDs returns the transactions that have a GTID but are not yet in gtid_executed. A dump sends them already.
func (c *Conn) committingGTIDs(ctx context.Context) (*gtid.Set, error) {
	if c.mariaDB() { // its state includes them
		return new(gtid.Set), nil
	}
	owned, err := c.Query(ctx, queryTimeout, "SELECT @@global.gtid_owned")
	if err != nil {
		return nil, err
	}
	return gtid.ParseSet(ownerThread.ReplaceAllString(owned, ""))
}

// mayReuseGTIDs reports whether the server may assign GTIDs of the set to new transactions.
func mayReuseGTIDs(s *Server, report *servercheck.Report, set *gtid.Set) bool {
	for g := range set.Ranges() {
		if s.generates(g.UUID) || g.UUID.String() == report.Group {
			return true
		}
	}
	return report.Galera()
}

func (r *Reader) applyPositionChange(s *Server, change positionChange) {
	r.servers.moveTo(s, r.gtids.seen, change)
	if change.resetLoss != nil {
		r.continueAfterReset(change.resetLoss)
	}
	if errant := change.errant; errant != nil {
		r.log.Info("the source lacks transactions that had no outbox rows; continuing",
			"address", s.Address, "transactions", errant.String())
		r.removeFromPosition(errant)
	}
	if deleted := change.deleted; deleted != nil && !deleted.IsEmpty() {
		r.log.Info("the source has deleted a GTID domain; removing it from the position",
			"address", s.Address, "transactions", deleted.String())
		r.removeFromPosition(deleted)
	}
	if lost := change.lost; lost != nil {
		r.lose(change.divergenceLoss)
		r.log.Warn("the source lacks transactions that were read and published; continuing without them "+
			"(source.on_divergence: continue)", "address", s.Address, "transactions", lost.String(), "count", lost.Count())
		r.metrics.givenUp.WithLabelValues("on_divergence").Add(float64(lost.Count()))
		r.removeFromPosition(lost)
	}
	if gap := change.gap; gap != nil {
		r.lose(change.gapLoss)
		r.log.Warn("the source has purged transactions that were not read; skipping their outbox rows "+
			"(source.on_gap: skip)", "address", s.Address, "transactions", gap.String(), "count", gap.Count())
		r.metrics.givenUp.WithLabelValues("on_gap").Add(float64(gap.Count()))
		r.skipPurged(gap)
		r.gtids.skipped.AddSet(gap)
	}
	if regained := change.regained; regained != nil {
		r.skipPurged(regained)
		r.servers.addErrant(regained.Clone())
	}
}

// skipPurged adds transactions to the position that the server cannot send.
func (r *Reader) skipPurged(purged *gtid.Set) {
	r.columns.dropLayouts(nil, purged)
	r.rowless.nextMayHaveRows = true
	r.gtids.seen.AddSet(purged)
	for g := range purged.Ranges() {
		r.pending.add(g)
	}
	r.pending.count++
}

// removeFromPosition removes transactions from the position, because their GTIDs may be assigned again.
func (r *Reader) removeFromPosition(lost *gtid.Set) {
	r.columns.dropLayouts(lost, nil)
	r.gtids.seen.Subtract(lost)
	if lost.Contains(r.gtids.location.Last) {
		r.gtids.location.Micros = 0
	}
	r.dropXABranches(lost)
	if r.pending.lost == nil {
		r.pending.lost = new(gtid.Set)
	}
	r.pending.lost.AddSet(lost)
}

// dropXABranches forgets prepared XA branches whose PREPARE the server lacks.
func (r *Reader) dropXABranches(lost *gtid.Set) {
	for xid, b := range r.xa.branches {
		for _, g := range b.prepared {
			if !lost.Contains(gtid.GTID{UUID: g.UUID, Tag: g.Tag, Number: g.First}) {
				continue
			}
			if b.rows != nil {
				b.rows.Discard()
			}
			delete(r.xa.branches, xid)
			r.countBranches(b.micros)
			break
		}
	}
}

// PurgedGap returns the error for transactions that the server has purged and that read lacks, or nil if there are
// none.
func PurgedGap(s *Server, read *gtid.Set) *SourceError {
	gap := gtid.Minus(s.Purged, read)
	if gap.IsEmpty() {
		return nil
	}
	return purgedError(s, read, gap, "")
}

// purgedError describes a gap. A hole in the middle of read is most likely the PREPARE of a pending XA branch, which
// the position omits until the branch ends. files says why the archive lacks the gap, or is empty.
func purgedError(s *Server, read, gap *gtid.Set, files string) *SourceError {
	e := &SourceError{
		Reason: ReasonPurged, Missing: gap, Retry: true,
		Detail: fmt.Sprintf("the server at %s has purged binlogs that the relay has not read; "+
			"the missing transactions are %s",
			s.Address, gap),
		Unread: &loss.Loss{Reason: loss.Purged,
			Detail: fmt.Sprintf("the server at %s purged %s, which the relay had not read", s.Address, gap)},
	}
	steps := append(gapRemedy(textArchive, gap), stepsGapTables...)
	if files != "" {
		e.Detail += "; " + files
		e.Unread.Detail += "; " + files
	}
	if interior := interiorGaps(read, gap); !interior.IsEmpty() {
		e.Detail += fmt.Sprintf("; %s lie between transactions that were read, "+
			"so they are most likely PREPAREs of XA branches that were pending", interior)
		steps = append(steps,
			problem.Do(recoverSQL(s.UUID.Kind() == gtid.KindMariaDB)+" lists the branches that are still pending"))
	}
	return e.advise(steps)
}

// gtidSequence names one sequence of transaction numbers.
type gtidSequence struct {
	uuid gtid.UUID
	tag  gtid.Tag
}

// newestBySequence returns the highest number of each sequence of a set.
func newestBySequence(set *gtid.Set) map[gtidSequence]int64 {
	newest := map[gtidSequence]int64{}
	for g := range set.Ranges() {
		newest[gtidSequence{g.UUID, g.Tag}] = g.Last // ranges ascend
	}
	return newest
}

// interiorGaps returns the transactions of gap that have later ones of the same source in read.
func interiorGaps(read, gap *gtid.Set) *gtid.Set {
	interior, newest := new(gtid.Set), newestBySequence(read)
	for g := range gap.Ranges() {
		if g.Last < newest[gtidSequence{g.UUID, g.Tag}] {
			interior.AddRange(g)
		}
	}
	return interior
}
