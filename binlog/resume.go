package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/backoff"
)

// This file decides whether a Reader can continue on a server from its position, which is the set of transactions that
// it has read. Rows could otherwise be skipped unnoticed in three situations. In the examples, the position is A:1-100.
//   - Divergence: the server has lost transactions that were read. After a failover, it may have only A:1-97.
//   - Gap: the server has purged transactions that were not read. If it has purged A:1-120, the gap is A:101-120.
//   - Reuse: the server has lost A:98-100, and has given those GTIDs to new transactions. Comparing sets cannot reveal
//     that, so the Reader also compares a commit time (see Place). Reuse counts as a divergence.
//
// The Reader then halts, unless a policy (Options.ContinueDiverged or Options.SkipGap) lets it continue. Under a
// policy, it reports a possible loss for every gap. For a divergence it does so only if the server may also have lost
// transactions that the Reader never read.
//
// comparePosition makes the decision at every connect. CanResume and LostHistory only ask what it would decide.

const (
	// missingGTIDsWait is how long HasExecuted waits for missing transactions before it returns an error. It covers the
	// time that a replica takes to stop replicating.
	missingGTIDsWait = time.Second
	// groupMissingGTIDsWait is the longer wait for a member of a replication group or a Galera cluster. Even a writable
	// member may still have a backlog to apply.
	groupMissingGTIDsWait = 10 * time.Second
	// comparePause is the interval at which HasExecuted checks the server again.
	comparePause = 100 * time.Millisecond
)

// positionChange lists the adjustments that the position needs before a server can continue from it. Sets that do not
// apply are nil.
type positionChange struct {
	// errant holds transactions that were read, had no outbox rows, and are missing from the server. Typically they were
	// written directly on a replica. They are removed from the position, which needs no policy.
	errant *gtid.Set
	// deleted holds the transactions that were read in MariaDB GTID domains which the server has since deleted. They are
	// removed from the position.
	deleted *gtid.Set
	// errantToRestore holds errant transactions that an earlier connect removed from the position, and that this server
	// has executed and purged. They are added back, because they were read and so are not a gap.
	errantToRestore *gtid.Set
	// lost holds the transactions of a divergence. They are removed from the position (Options.ContinueDiverged).
	lost *gtid.Set
	// gap holds the transactions of a gap. They are added to the position unread (Options.SkipGap).
	gap *gtid.Set

	divergenceLoss, gapLoss *loss.Loss // the possible losses to report for lost and for gap, or nil
	resetLoss               *loss.Loss // the possible loss that detectBinlogReset found, or nil
	readsArchive            bool       // the next transactions come from the binlog backups in Login.BinlogDir
}

// CanResume returns nil if a Reader could continue on this server without a policy. Otherwise it returns the error that
// the Reader would return. The Reader is described by the options Start, Place, Servers, Tables and Primary. If o.Lost
// is set, it receives the possible losses that the Reader would report. Other options are ignored.
//
// CanResume may block for seconds, and may add to s.Executed and s.Purged. It also reads every backup in
// Login.BinlogDir that the Reader would need.
func (c *Conn) CanResume(ctx context.Context, s *Server, o Options) error {
	// A MariaDB server can have transactions that are in none of its binlogs, such as those of a restored backup. A Reader
	// would notice that gap only once it reads, so look for it now and count it as purged.
	if o.Start.Kind() == gtid.KindMariaDB && c.MariaDB() {
		s.Purged.AddSet(c.unloggedAfter(ctx, s, o))
	}

	r, change, err := c.tryPosition(ctx, s, o)
	if change.resetLoss != nil && o.Lost != nil {
		o.Lost(*change.resetLoss)
	}
	if err != nil {
		return err
	}

	// A Reader can also run into a possible loss after the comparison: in a backup file that cannot be verified, or in
	// transactions that the server logged while GTIDs were off.
	var unverified *loss.Loss
	if change.readsArchive {
		r.applyPositionChange(s, change)
		unverified, err = c.dryRunArchive(ctx, s, r.gtids.seen, o.Place)
	} else {
		unverified, err = r.skippedAnonymous(ctx, c, s)
	}
	if unverified != nil && o.Lost != nil {
		o.Lost(*unverified)
	}
	return err
}

// LostHistory returns the possible loss of moving the checkpoint away from o.Start, if that position does not belong to
// the server's current binlog history, as after a reset or a restore. The same GTIDs and offsets then identify other
// transactions, so even a move to an earlier position may skip unread rows.
//
// It also returns a possible loss if the server has purged the binlogs that would reveal a reset. If the position fits
// the server, it returns nil. LostHistory uses the same options as CanResume, and takes as long.
func (c *Conn) LostHistory(ctx context.Context, s *Server, o Options) (*loss.Loss, error) {
	r, change, err := c.tryPosition(ctx, s, o)
	if err == nil && change.readsArchive {
		r.applyPositionChange(s, change)
		_, err = c.dryRunArchive(ctx, s, r.gtids.seen, o.Place)
	}

	// A halt's Unread is the possible loss of skipping that halt. Among the halts with ReasonPurged, only a gap has
	// Missing. The others are about files that cannot be opened, and are returned as errors.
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

// tryPosition compares the server with o.Start, as the first connect of a Reader without policies would. It returns the
// temporary Reader that it used, to which the change has not been applied.
func (c *Conn) tryPosition(ctx context.Context, s *Server, o Options) (r *Reader, change positionChange, err error) {
	r, err = newReader(Options{Start: o.Start, Place: o.Place, Servers: o.Servers, Tables: o.Tables, Primary: o.Primary})
	if err != nil {
		return nil, change, err
	}

	report, err := c.replicationState(s)
	if err != nil {
		return nil, change, err
	}

	// A Reader normally checks for reused GTIDs in its binlog dump. No dump follows here, so the comparison must check.
	r.gtids.mustProbeReuse = true
	change, err = r.comparePosition(ctx, c, s, report)
	return r, change, err
}

// comparePosition compares the server with the Reader's position. It returns the change that the position needs, or an
// error if the Reader cannot continue there. The server's own check is not enough, because it covers only the GTIDs
// with the server's UUID.
//
// The comparison has four steps. Steps 1 and 3 prevent false alarms in steps 2 and 4:
//  1. Leave out the transactions that the server need not have: those of deleted MariaDB domains, and errant ones (see
//     positionChange).
//  2. Check for a divergence.
//  3. Add back the errant transactions that an earlier connect removed, if this server has purged them.
//  4. Check for a gap. If there is none, look for signs that the binlog was reset.
//
// A change that skips a divergence or a gap is returned only after every configured server has been tried
// (r.retry.rotation.All), because another server may still have those transactions. Until then, the result is the
// transient error of tryOthersFirst, which makes the Reader connect to the next server.
func (r *Reader) comparePosition(
	ctx context.Context, c *Conn, s *Server, report *servercheck.Report,
) (change positionChange, err error) {
	// Record in a halt whether the server is writable. If it is, waiting for a better server is probably in vain.
	defer func() {
		if e, ok := errors.AsType[*SourceError](err); ok {
			e.writable = !s.ReadOnly
		}
	}()

	// Set r.flavor for this server. The call halts if the server cannot use this kind of position.
	if err := r.chooseFlavor(ctx, c, s); err != nil {
		return change, err
	}

	// read is the position with the adjustments of steps 1 and 3. It starts as r.gtids.seen itself, which must not change
	// here, so each adjustment makes a new set. gtid.Minus always returns a new set.
	read := r.gtids.seen
	if f, ok := r.flavor.(*mariaDBFlavor); ok {
		if change.deleted, err = f.deletedPart(ctx, c, s); err != nil {
			return change, err
		}
		read = gtid.Minus(read, change.deleted)
	}

	// A replica that had a replication filter earlier may have logged unread transactions without their outbox rows.
	// r.servers is what the Reader remembers about servers from earlier connects.
	if suspect := r.servers.filteredEarlier(s, read); !suspect.IsEmpty() {
		return change, &SourceError{
			Reason: ReasonFiltered, Missing: suspect, Retry: true,
			Detail: fmt.Sprintf("the server at %s had a filter that may have dropped outbox rows from the transactions %s",
				s.Address, suspect),
			Steps: problem.Hint(
				"add the primary to source.address and restart, so that the relay reads these transactions there"),
		}
	}

	// The server does not need to have the errant transactions. But if the position consists of nothing else, then the
	// server shares no transaction with the position and is the wrong server, so the check below must fail.
	if errant := r.servers.errantIn(gtid.Minus(read, s.Executed)); !errant.IsEmpty() && !errant.Equal(read) {
		change.errant, read = errant, gtid.Minus(read, errant)
	}

	// Step 2: check for a divergence.
	switch diverged, err := r.findDivergence(ctx, c, s, report, read); {
	case err != nil:
		return change, err
	case diverged == nil:
		// The server has everything that was read.
	case r.rowless.coversDivergence(s, diverged):
		// The Reader saw no outbox rows in the lost transactions, so they are treated like errant ones and need no policy.
		if !r.retry.rotation.All() {
			return change, tryOthersFirst(diverged.Detail)
		}
		r.metrics.diverged.Set(0)
		read = gtid.Minus(read, diverged.Lost)
		change.errant = cmp.Or(change.errant, new(gtid.Set))
		change.errant.AddSet(diverged.Lost)
	case !r.opts.ContinueDiverged:
		return change, diverged
	case !r.retry.rotation.All():
		return change, tryOthersFirst(diverged.Detail)
	default:
		change.lost, change.divergenceLoss = diverged.Lost, diverged.Unread
	}

	// Step 3: errant transactions that an earlier connect removed ("forgotten" ones) were read, so they are not a gap.
	if regained := r.servers.forgottenIn(gtid.Minus(s.Purged, read)); !regained.IsEmpty() {
		change.errantToRestore, read = regained, read.Clone()
		read.AddSet(regained)
	}

	// Step 4: purged is the halt for a gap. It is nil if there is no gap, if a backup file has the next transactions, or
	// if the check has failed with err.
	file, purged, err := r.findGapOrArchivedFile(ctx, c, s, read)
	change.readsArchive = file != nil
	if purged == nil {
		r.metrics.gap.Set(float64(gtid.Minus(s.Purged, read).Count()))
		// The GTIDs fit, but the binlog files may still show a reset. After a divergence, findDivergence has already dealt
		// with that question.
		if err == nil && change.lost == nil {
			change.resetLoss = r.detectBinlogReset(ctx, c, s, report)
		}
		return change, err
	}

	// There is a gap. The range of its commit times tells a later repair which rows to check.
	r.metrics.gap.Set(float64(purged.Missing.Count()))
	r.explainIfCopiedServer(purged, s, report)
	purged.Unread.From = r.gapStartTime(ctx, c, s, purged.Missing)
	purged.Unread.To = c.commitUpperBound(ctx, s, purged.Missing)
	switch {
	case !r.opts.SkipGap:
		// Own is set if the checkpoint is stored in a MySQL table. The transaction that saves a checkpoint always comes after
		// the saved position.
		if r.opts.Own != (catalog.TableName{}) {
			purged.Detail += "; one of them may be the save that stored this checkpoint in " + r.opts.Own.String()
		}
		return change, purged
	case !r.retry.rotation.All() || len(r.retry.fallbacks) > 0:
		// Another server is untried, or was put aside as less healthy, and may still have the binlogs.
		return change, tryOthersFirst(purged.Detail)
	}

	change.gap, change.gapLoss = purged.Missing, purged.Unread
	return change, nil
}

// findDivergence returns the halt for transactions in read that the server has lost, or nil if there are none. A
// transaction is lost if its GTID is missing from the server, or if the server has reused the GTID for another
// transaction. The error result is set if the comparison failed or cannot be decided yet.
func (r *Reader) findDivergence(
	ctx context.Context, c *Conn, s *Server, report *servercheck.Report, read *gtid.Set,
) (*SourceError, error) {
	// HasExecuted may wait, and updates s.Executed. Any error other than a divergence ends the comparison.
	err := c.HasExecuted(ctx, s, read)
	missing := gtid.Minus(read, s.Executed)
	r.metrics.diverged.Set(float64(missing.Count()))
	var diverged *SourceError
	if err != nil && (!errors.As(err, &diverged) || diverged.Reason != ReasonDiverged) {
		return nil, err
	}

	// r.flavor.replaced returns the reused GTIDs, in a set that may be modified. For file offsets, the set is always
	// empty, and a wrong sample is returned as an error.
	//
	// The Reader's binlog dump normally checks the sample. But a divergence or a gap (s.Purged is not within read) halts
	// the Reader before any dump, and skipping that halt discards the sample. mustProbeReuse then has the sample checked
	// now, with a separate dump.
	r.gtids.mustProbeReuse = r.gtids.mustProbeReuse || diverged != nil || !read.ContainsSet(s.Purged)
	reused, err := r.flavor.replaced(ctx, c, s, report)
	if err != nil {
		return nil, err
	}

	// missing has the GTIDs that the server does not have now, and lacked has those that it did not have at an earlier
	// attempt. If a lacked GTID is no longer missing, the server is taken to have assigned it to a new transaction.
	//
	// The first case handles reuse that the sample or lacked has revealed. Its halt replaces that of HasExecuted, and
	// covers the reused and the missing GTIDs together.
	switch lacked := gtid.Intersect(read, r.retry.missingEarlier[serverAt{s.UUID, s.Address}]); {
	case !reused.IsEmpty(), !missing.ContainsSet(lacked):
		reused.AddSet(missing)
		reused.AddSet(lacked)
		r.metrics.diverged.Set(float64(reused.Count()))
		diverged = reusedGTIDsError(s, report, r.gtids.location, read, reused)
	case diverged == nil:
		return nil, nil
	case r.gtids.hasSample() && missing.Contains(r.gtids.location.Last):
		// The sample is among the missing GTIDs. Retrying is then safe, because the sample would reveal their reuse.
		diverged.Retry = true
	}

	// If retrying is unsafe, the server may reuse the lost GTIDs, and the sets would then match again. Remember those
	// GTIDs for the next attempt (see lacked above).
	if !diverged.Retry && diverged.Lost != nil {
		r.retry.missingEarlier[serverAt{s.UUID, s.Address}] = diverged.Lost
	}

	// A server that was reset or restored may also have lost transactions that the Reader never read. Unread is the
	// possible loss for those transactions, and starts at the last commit that was read.
	if diverged.Unread == nil && r.seemsResetOrRestored(ctx, c, s, read, missing) {
		diverged.advise(stepsRewritten).Unread = rewrittenLoss(s)
	}
	if diverged.Unread != nil {
		diverged.Unread.From = r.lastCommit()
	}
	return diverged, nil
}

// HasExecuted returns nil if the server has executed every transaction of set. If some are missing, it waits briefly
// for them and refreshes s.Executed. It returns a transient error if the transactions may still arrive, and a halt with
// ReasonDiverged if they will not. It returns a halt with another reason if set is of the wrong kind for the server, or
// has file offsets of another server or of a binlog that was reset.
func (c *Conn) HasExecuted(ctx context.Context, s *Server, set *gtid.Set) error {
	if err := c.checkKind(s, set); err != nil {
		return err
	}
	if set.Kind() == gtid.KindFile {
		return c.hasOffsets(ctx, s, set)
	}

	// A MariaDB server no longer lists the transactions of a GTID domain that it has deleted, but they are not lost.
	if s.deleted != nil {
		set = gtid.Minus(set, s.deleted)
	}
	if s.Executed.ContainsSet(set) {
		return nil
	}

	for began := time.Now(); ; {
		waited := time.Since(began)
		// A transaction moves from the relay log to gtid_owned, and from there to gtid_executed. Reading the three in the
		// same order ensures that a transaction which moves meanwhile is seen in at least one of them.
		report, err := c.replicationState(s)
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

		// A MariaDB server that was restored from a backup knows only the last GTID of each domain. withPredecessors adds the
		// transactions of former primaries that precede that GTID.
		s.Executed = executed
		s.Executed = s.withPredecessors(set)
		missing := gtid.Minus(set, s.Executed)
		inCluster := report.Group != "" || report.Galera()
		// behind means that replication may still deliver transactions. stopped means that a stopped applier has received
		// transactions that it has not applied.
		switch behind, stopped := report.MayCatchUp(executed); {
		case missing.IsEmpty():
			return nil
		case waited <= missingGTIDsWait:
			// It is too early to draw a conclusion.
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
			// Nothing suggests that the transactions will arrive, and a cluster member has had its longer wait.
			e := divergedError(s, report, set, missing)
			// Retrying is unsafe if the server may reuse the GTIDs, because the sets would then match again.
			e.Retry = !mayReuseGTIDs(s, report, missing)
			return e
		}

		if err := backoff.Sleep(ctx, comparePause); err != nil {
			return err
		}
	}
}

// ownerThread matches the thread id that follows each GTID in gtid_owned.
var ownerThread = regexp.MustCompile(`#\d+`)

// committingGTIDs returns the transactions that have a GTID but are not yet in gtid_executed. The server already sends
// these transactions to replicas, so the Reader may have read them.
func (c *Conn) committingGTIDs(ctx context.Context) (*gtid.Set, error) {
	if c.MariaDB() { // MariaDB already reports them as executed
		return new(gtid.Set), nil
	}

	owned, err := c.Query(ctx, queryTimeout, "SELECT @@global.gtid_owned")
	if err != nil {
		return nil, err
	}
	return gtid.ParseSet(ownerThread.ReplaceAllString(owned, ""))
}

// mayReuseGTIDs reports whether the server may assign GTIDs of the set to new transactions. That applies to the
// server's own GTIDs, to those of its replication group, and to any GTID on a Galera node.
func mayReuseGTIDs(s *Server, report *servercheck.Report, set *gtid.Set) bool {
	for g := range set.Ranges() {
		if s.generates(g.UUID) || g.UUID.String() == report.Group {
			return true
		}
	}
	return report.Galera()
}

// applyPositionChange adjusts the position as comparePosition has decided, and reports the possible losses.
func (r *Reader) applyPositionChange(s *Server, change positionChange) {
	// Remember which errant transactions leave the position, so that a later connect can restore them. updateForgotten
	// needs the position from before the change.
	r.servers.updateForgotten(s, r.gtids.seen, change)
	if change.resetLoss != nil {
		// Report the possible loss, and forget the file, the offset and the sample of the old binlog.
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
		r.reportLoss(change.divergenceLoss)
		r.log.Warn("the source lacks transactions that were read and published; continuing without them "+
			"(source.on_divergence: continue)", "address", s.Address, "transactions", lost.String(), "count", lost.Count())
		r.metrics.givenUp.WithLabelValues("on_divergence").Add(float64(lost.Count()))
		r.removeFromPosition(lost)
	}

	if gap := change.gap; gap != nil {
		r.reportLoss(change.gapLoss)
		r.log.Warn("the source has purged transactions that were not read; skipping their outbox rows "+
			"(source.on_gap: skip)", "address", s.Address, "transactions", gap.String(), "count", gap.Count())
		r.metrics.givenUp.WithLabelValues("on_gap").Add(float64(gap.Count()))
		r.skipPurged(gap)
		r.gtids.skipped.AddSet(gap)
	}

	if regained := change.errantToRestore; regained != nil {
		r.skipPurged(regained)
		r.servers.addErrant(regained.Clone())
	}
}

// skipPurged adds purged transactions to the position without reading them. The next Transaction that Next returns
// includes them, so that the checkpoint advances past them.
func (r *Reader) skipPurged(purged *gtid.Set) {
	// The skipped transactions may have contained DDL or outbox rows. So the known column layouts cannot be trusted, and
	// the transactions must not count as having had no rows.
	r.columns.dropLayoutsForGap(purged)
	r.rowless.nextMayHaveRows = true
	r.gtids.seen.AddSet(purged)
	for g := range purged.Ranges() {
		r.pending.add(g)
	}
	r.pending.count++
}

// removeFromPosition removes transactions that the server does not have from the position. If they stayed, and the
// server assigned their GTIDs again, the new transactions would count as read. Next reports them in Transaction.Lost.
func (r *Reader) removeFromPosition(lost *gtid.Set) {
	// The lost transactions may have contained DDL, so the known column layouts cannot be trusted.
	r.columns.dropLayoutsForLost(lost)
	r.gtids.seen.Subtract(lost)
	if lost.Contains(r.gtids.location.Last) {
		r.gtids.location.Micros = 0 // the last transaction read can no longer serve as the sample
	}

	r.dropXABranches(lost)

	if r.pending.lost == nil {
		r.pending.lost = new(gtid.Set)
	}
	r.pending.lost.AddSet(lost)
}

// dropXABranches discards the prepared XA branches whose PREPARE is among the lost transactions, with their rows.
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

// PurgedGap returns the halt for transactions that the server has purged and that are not in read. It returns nil if
// there are none.
func PurgedGap(s *Server, read *gtid.Set) *SourceError {
	gap := gtid.Minus(s.Purged, read)
	if gap.IsEmpty() {
		return nil
	}
	return purgedError(s, read, gap, "")
}

// purgedError returns the halt for a gap. files explains why the binlog backups cannot fill the gap, or is empty.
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

	// The position leaves out the PREPARE of an XA branch until the branch ends. So an unread transaction between
	// transactions that were read is most likely such a PREPARE.
	if interior := interiorGaps(read, gap); !interior.IsEmpty() {
		e.Detail += fmt.Sprintf("; %s lie between transactions that were read, "+
			"so they are most likely PREPAREs of XA branches that were pending", interior)
		steps = append(steps,
			problem.Do(recoverSQL(s.UUID.Kind() == gtid.KindMariaDB)+" lists the branches that are still pending"))
	}
	return e.advise(steps)
}

// gtidSequence identifies one sequence of transaction numbers. Each combination of UUID and tag is numbered separately.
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

// interiorGaps returns the ranges of gap that precede a transaction of the same sequence in read. For example, if read
// is A:1-4:6-9 and gap is A:5:10-12, it returns A:5.
func interiorGaps(read, gap *gtid.Set) *gtid.Set {
	interior, newest := new(gtid.Set), newestBySequence(read)
	for g := range gap.Ranges() {
		if g.Last < newest[gtidSequence{g.UUID, g.Tag}] {
			interior.AddRange(g)
		}
	}
	return interior
}
