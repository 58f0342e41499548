package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// A halted relay publishes nothing until the cause is gone, or until an operator runs "outbox-relay skip POSITION".
// This file implements that command. planSkip derives from the halt what a skip would change in the checkpoint. The
// halt's message is written from the same plan, so a skip does exactly what the operator was told.
//
// Every request goes through these steps, so that no row is discarded before the operator's decision is durable:
// 1. Relay.Skip leaves a skipRequest in haltState, which wakes the halted session.
// 2. That session adds to the request what it has published and read, and ends.
// 3. loader.claim, which starts the next session, applies the request to the checkpoint and saves the checkpoint
//    before anything is read. If that fails, the request stays pending for the next attempt.
// 4. finishSkip completes the request, and Relay.Skip returns. The request fails if another instance has changed the
//    checkpoint, or if this instance stops being active before the save.

// SkipOptions say what becomes of a poison row that is skipped. Without either option, the row is discarded.
type SkipOptions struct {
	// DeadLetter sends the row to its dead-letter topic.
	DeadLetter bool
	// Repair says that fix publishes the row from its table, so the relay must not log the row as discarded.
	Repair bool
}

// Skip resolves the current halt by skipping its cause, and returns a message for the operator. position must equal the
// halt's status.Halt.Position.
//
// Skip blocks until the skip is stored in the checkpoint. If ctx ends first, Skip returns an error, but the request
// stays pending. It is safe for concurrent use.
func (r *Relay) Skip(ctx context.Context, position string, how SkipOptions) (string, error) {
	// A skip starts a new session. That would lose the held rows of a stalled topic if MySQL has purged their binlog.
	if err := r.CanRestart(ctx); err != nil {
		return "", fmt.Errorf("nothing was skipped: %w", err)
	}

	// Refuse the skip if the dead-letter topic does not exist or may not be written, because the relay would then stall.
	var warning string
	if h, _ := r.halts.get(); how.DeadLetter && h != nil && h.Poison != nil {
		var err error
		if warning, err = r.opts.checkDeadLetter(ctx, h.Poison); err != nil {
			return "", err
		}
	}

	if h, _ := r.halts.get(); how.Repair && h != nil && h.Poison != nil {
		r.history.corrected.Store(position, true)
	}

	req, err := r.halts.requestSkip(position, how.DeadLetter, how.Repair)
	if err != nil {
		r.history.corrected.Delete(position)
		return "", err
	}

	if !req.await(ctx) {
		s := r.Status()
		why := cmp.Or(s.Checkpoint.Error, s.LeaseErr, strings.Join(s.Sink.Stalled, "; "), s.Sink.LastError)
		return "", errors.New("the skip is accepted but not stored yet, so a restart would forget it: " +
			cmp.Or(why, "earlier records are still being published"))
	}
	if req.err != nil {
		return "", req.err
	}
	return fmt.Sprintf("skipped %s: the relay will %s", quote.Terminal(position), req.plan.effect+warning), nil
}

// errSkipRequested ends a session because of a skip. The next session stores the skip with its first save.
var errSkipRequested = errors.New("the operator skipped the halt")

// missingCheckpointPosition is the position that the operator passes to skip a halt caused by a lost checkpoint.
const missingCheckpointPosition = "missing-checkpoint"

// skipPlan describes how skipping a halt changes the checkpoint.
type skipPlan struct {
	// position identifies the halt on the command line, and is empty if the halt cannot be skipped. It is not the
	// checkpoint's position, which is a GTID set.
	position string
	effect   string // a phrase for the operator that can follow "to", such as "discard only this row"

	row                   *checkpoint.Skip // the single row to skip, or nil
	addGTIDs, removeGTIDs *gtid.Set        // the transactions to add to the position, or to remove from it; may be nil
	possibleLoss          *loss.Loss       // describes rows that the skip may discard without reading them; may be nil
	// forgetColumns is set if the skipped transactions may include DDL, which would make the checkpoint's column layouts
	// wrong.
	forgetColumns bool
	// forgetCoordinates is set if the checkpoint's binlog file, offset and last transaction must be removed. The binlog
	// reader would otherwise resume from them, and run into the same error again.
	forgetCoordinates bool
	// isRetry is set if nothing is skipped, and the halted row is only tried again. See Relay.Retry.
	isRetry bool
	permit  *permit.Permit // may accompany a retry
	// isRepair is set if fix publishes the skipped rows from their table, so the rows are not lost.
	isRepair bool
}

// kind returns the label of the step that offers this skip: GiveUp if the skip may discard rows, and otherwise Fix.
func (p skipPlan) kind() problem.Kind {
	if p.row != nil || p.addGTIDs != nil || p.possibleLoss != nil {
		return problem.GiveUp
	}
	return problem.Fix
}

// planSkip returns the plan for skipping h. The plan's position is empty if h cannot be skipped. A halt has either
// h.Poison, a row that cannot be published, or h.Source, any other cause. The cases are:
//  1. A poison row, or a row whose columns do not fit the rules. The skip discards that row. The position of a row from
//     the binlog has the form GTID#n.
//  2. A lost checkpoint of which this process has a copy. The skip continues from the copy, and discards nothing.
//  3. A lost checkpoint without a copy, on an instance that took over from another. There is no position to skip. The
//     plan has only an effect, which describes the command that the operator must run instead.
//  4. An error of the binlog reader. The skip applies to whole transactions; see planSourceSkip.
func planSkip(h *HaltError) skipPlan {
	row := func(position, table, id string) skipPlan {
		skip := &checkpoint.Skip{Position: position, Table: table, ID: []byte(id), CommitMicros: h.commitMicros}
		return skipPlan{position: position, effect: "discard only this row", row: skip}
	}

	var (
		source  *binlog.SourceError
		columns *columnsError
		lost    *lostCheckpoint
	)
	switch {
	case h.Poison != nil && h.Poison.Position != "":
		return row(h.Poison.Position, h.Poison.Table, h.Poison.ID)
	case errors.As(h.Source, &columns): // the rules do not fit the columns of one row
		return row(columns.position, columns.table, "")
	case h.lastStored() != nil: // the store has lost the checkpoint, but this process has a copy
		return skipPlan{
			position: missingCheckpointPosition, effect: "continue from the last stored position in the current store",
		}
	case errors.As(h.Source, &lost) && lost.stoodBy:
		// This instance took over without a checkpoint. The effect is that of "checkpoint set"; see commandToResolve.
		return skipPlan{effect: "publish everything in the binlogs again, once this instance is stopped"}
	case errors.As(h.Source, &source) && !h.atStart:
		// The binlog reader failed during a session. An error from before the session began (atStart) cannot be skipped.
		return planSourceSkip(source).withPossibleLoss(h.unread(), source.Reason)
	}
	return skipPlan{}
}

// planSourceSkip returns the plan for skipping an error of the binlog reader. The relay reads the transactions that are
// not in the checkpoint's GTID set. So adding GTIDs to that set discards their rows, and removing GTIDs makes the relay
// read whatever the server has under them.
//
// e.Missing has transactions that the relay has not read and that the server cannot deliver. For example, the
// checkpoint has uuid:1-100, and the server has purged its binlog through uuid:120. e.Missing is then uuid:101-120. The
// operator passes that text as the position, and the checkpoint becomes uuid:1-120.
//
// e.Lost is the opposite: the relay has read those transactions, but the server does not have them or has reused their
// GTIDs. If a failover leads to a server with only uuid:1-90, e.Lost is uuid:91-100, and the checkpoint becomes
// uuid:1-90.
func planSourceSkip(e *binlog.SourceError) skipPlan {
	plan := skipPlan{forgetColumns: true, forgetCoordinates: true}
	switch {
	case e.Lost != nil && !e.Lost.IsEmpty(): // the relay has read transactions that this server does not have
		plan.position, plan.removeGTIDs = e.Lost.String(), e.Lost
		plan.effect = "remove these GTIDs from the checkpoint and publish whatever this server has under them"
	case e.Missing != nil && !e.Missing.IsEmpty(): // the server cannot deliver transactions that the relay has not read
		plan.position, plan.addGTIDs = e.Missing.String(), e.Missing
		plan.effect = "discard the outbox rows of these transactions"
	case e.At != "": // a transaction has no GTID, so a file and an offset identify it
		// No GTIDs change. The reader skips such a transaction once the checkpoint has no binlog file (forgetCoordinates).
		plan.position = e.At
		plan.effect = "discard the outbox rows of the transactions that have no GTID"
	default: // the reader cannot process one transaction
		// e.GTID is parsed as a set, because an XA transaction has two GTIDs. A single GTID is parsed by itself, because as a
		// set, MariaDB's "0-1-42" would also include all earlier transactions.
		set, err := gtid.ParseSet(e.GTID)
		if one, singleErr := gtid.Parse(e.GTID); singleErr == nil {
			set = new(gtid.Set)
			set.Add(one)
		}
		// Without a valid GTID, there is nothing to skip. ReasonDiverged means that the server is missing transactions that
		// the relay has read. That takes the removal of GTIDs, as in the first case, and adding one would not help.
		if err != nil || set.IsEmpty() || e.Reason == binlog.ReasonDiverged {
			return skipPlan{}
		}
		return skipPlan{
			position: e.GTID, effect: "discard the outbox rows of this transaction", addGTIDs: set,
			forgetColumns: !slices.Contains(dmlReasons, e.Reason),
		}
	}
	return plan
}

// withPossibleLoss returns p with the possible loss that the skip must record. unread describes the rows that the skip
// may leave out, and comes from the binlog reader's error. If unread is nil, a general description is used. The
// exception is a skip of SourceError.Lost, where nil means that no unread row is left out, so no loss is recorded.
func (p skipPlan) withPossibleLoss(unread *loss.Loss, cause binlog.Reason) skipPlan {
	p.possibleLoss = unread
	switch {
	case p.position == "", p.possibleLoss == nil && p.removeGTIDs != nil:
		// The halt cannot be skipped, or this is the exception for SourceError.Lost.
		return p
	case p.possibleLoss == nil:
		detail := fmt.Sprintf("the relay skipped %s without reading it (%s)", p.position, cause)
		p.possibleLoss = &loss.Loss{Reason: loss.Skipped, Detail: detail}
	case p.removeGTIDs != nil:
		// The skip removes GTIDs, but the reader has also described rows that may be lost, so the effect must mention both.
		p.effect += ", without any unread rows that its binlog lacks"
	}
	p.effect += " (recorded as a possible loss)"
	return p
}

// dmlReasons are the errors of the binlog reader that occur only in transactions that change rows. Skipping such a
// transaction cannot skip DDL.
var dmlReasons = []binlog.Reason{
	binlog.ReasonColumnsUnknown, binlog.ReasonTableNames, binlog.ReasonStatementWrite,
	binlog.ReasonUnknownXA, binlog.ReasonSpoolFull, binlog.ReasonCompression,
}

// commandToResolve returns the command that gets the relay past h. It returns "" if there is none, so that the operator
// has to remove the cause.
func (o *Options) commandToResolve(h *HaltError) string {
	// A relay that exits at the halt cannot receive a skip, so the operator must restore the lost checkpoint directly.
	if last := h.lastStored(); last != nil && o.exitsOn(h) {
		return o.withFlags("outbox-relay checkpoint set " + quote.Shell(last.GTIDSet.String()))
	}
	// stoodBy means that this instance took over from another, and has never seen a checkpoint. It cannot know what was
	// published, so the command sets the empty position, which publishes everything in the binlogs again.
	if lost, ok := errors.AsType[*lostCheckpoint](h.Source); ok && lost.stoodBy {
		return o.withFlags("outbox-relay checkpoint set ''")
	}

	word := planSkip(h).position
	if word == "" {
		return ""
	}
	// The shell treats a # inside a word literally, so the suffix #n alone is no reason to quote the position.
	if name, _ := poison.CutPosition(word); quote.Shell(name) != name {
		word = quote.Shell(word)
	}

	switch {
	case o.Commands.Flags.DryRun: // there is no checkpoint to store a skip in
		return ""
	case o.Commands.Stopped:
		word += " --stopped"
	}
	return o.withFlags("outbox-relay skip " + word)
}

// skipRequest has been accepted, and waits for the next session to store it. It is one of three kinds:
//   - An operator's skip discards rows, sends a poison row to its dead-letter topic (deadLetter), or only corrects the
//     checkpoint.
//   - A repair (plan.isRepair) is a skip from fix, which publishes the skipped rows from their table. It changes the
//     checkpoint in the same way, but is logged differently.
//   - A retry (plan.isRetry) tries the halted row again, and its plan has no position. It skips nothing, unless it
//     carries a permit, under which the relay can replace or discard poison rows.
type skipRequest struct {
	halt       *HaltError
	plan       skipPlan
	deadLetter bool
	acceptedAt time.Time
	lossID     string // the id for plan.possibleLoss; if empty, the id is derived from the loss
	// published counts the rows of the halted transaction that Kafka has acknowledged, if that number is known. The next
	// session does not publish those rows again. Only the goroutine of Relay.Run uses this field.
	published checkpoint.Begun
	// readBeforeHalt has the transactions that the halted session has read, or is nil. Kafka rejects a row only after the
	// pump has read further, so the next session reads some transactions again. The checkpoint already lists the rows that
	// those transactions updated, and they must not be counted twice.
	readBeforeHalt *gtid.Set

	done chan struct{} // closed once the skip is stored or has failed
	err  error
}

// await waits until the request is done. It returns false if ctx ends first.
func (r *skipRequest) await(ctx context.Context) bool {
	select {
	case <-r.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// apply makes the planned changes to c. Applying a request twice has no further effect, so a failed save can be
// retried.
func (r *skipRequest) apply(c *checkpoint.Checkpoint) {
	p := r.plan
	if p.row != nil {
		c.Skips = slices.DeleteFunc(c.Skips, func(old checkpoint.Skip) bool { return old.Position == p.position })
		c.Skips = append(c.Skips, *p.row)
	}
	if r.published.Rows > 0 {
		setPartialTransaction(c, r.published)
	}

	// c.Stalled says which rows after the position were published during a stall. It is unreliable once the position is
	// edited. Removing it can only cause duplicates.
	if p.row == nil && !p.isRetry {
		c.Stalled = nil
	}
	// c.GTIDSet is the position. c.Last is the last transaction that was read, by which a start detects that the server
	// has reused a GTID. That transaction may be among the removed GTIDs, so c.Last is cleared with them.
	if p.addGTIDs != nil {
		c.GTIDSet.AddSet(p.addGTIDs)
	}
	if p.removeGTIDs != nil {
		c.GTIDSet.Subtract(p.removeGTIDs)
		c.Last = nil
	}
	if p.possibleLoss != nil {
		c.Losses = c.Losses.AddAs(r.lossID, *p.possibleLoss, r.acceptedAt)
	}

	if p.forgetColumns {
		c.Columns = nil
	}
	if p.forgetCoordinates {
		c.BinlogFile = ""
		c.BinlogPosition = 0
		c.Last = nil
	}
}

// logAndCount logs a request that has been stored. It counts the request in the metric of skips, unless the request is
// a retry that discards no rows.
func (r *skipRequest) logAndCount(log *slog.Logger, m *metrics) {
	h := r.halt.status()
	if p := r.plan.permit; p != nil {
		// Lost returns the rows that the permit discards, because they are still poison or have been deleted.
		lost := len(p.Rows.Lost())
		if lost > 0 {
			m.skips.WithLabelValues(h.Reason).Inc()
		}
		log.Info("continuing after the halt with the rows that fix has checked",
			"position", h.Position, "rows", len(p.Rows), "given_up", lost)
		return
	}

	if r.plan.isRetry {
		log.Info("trying the halted row again", "position", h.Position, "table", h.Table, "id", h.ID)
		return
	}

	m.skips.WithLabelValues(h.Reason).Inc()
	if r.plan.isRepair {
		log.Info("continuing after the halt; fix publishes its rows from their table",
			"reason", h.Reason, "position", h.Position)
		return
	}

	log.Warn("halt skipped by the operator",
		"reason", h.Reason, "position", h.Position, "table", h.Table, "id", h.ID, "effect", r.plan.effect)
}

// requestSkip accepts a skip of the current halt. If an identical skip is already pending, it returns that request.
// With deadLetter, the halt must be at a poison row, for which planSkip sets plan.row.
func (s *haltState) requestSkip(position string, deadLetter, repair bool) (*skipRequest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	h := s.current
	switch {
	case s.skip != nil && !s.skip.plan.isRetry && s.skip.plan.position == position && s.skip.deadLetter == deadLetter:
		// The pending request is the same skip, and not a retry of the same row, so the caller can wait for that request.
		return s.skip, nil
	case s.skip != nil:
		return nil, errors.New("nothing was skipped: another skip is being stored; see outbox-relay status")
	case h == nil:
		return nil, errors.New("nothing was skipped: this instance is not halted; see outbox-relay status")
	}

	plan := planSkip(h)
	plan.isRepair = repair
	switch {
	case plan.position == "":
		return nil, fmt.Errorf("nothing was skipped: this halt names no row or transaction: %w", h)
	case plan.position != position:
		return nil, fmt.Errorf("nothing was skipped: %q is not the halted position; the relay is %w", position, h)
	case deadLetter && h.Poison == nil:
		return nil, errors.New("nothing was skipped: this halt has no record to dead-letter; omit --dead-letter")
	case s.opts.exitsOn(h):
		return nil, errors.New("nothing was skipped: the relay is exiting; run the command again once it has")
	case deadLetter:
		plan.row.DeadLetter = true
		plan.effect = "send this row to the dead-letter topic"
		if strings.HasSuffix(h.Poison.Reason, "too_large") {
			plan.effect += ", without its value if that exceeds limits.row or the topic's limit; " +
				"keep the row in MySQL, since redrive cannot restore the value"
		}
	}

	return s.setPendingSkipLocked(plan, deadLetter), nil
}

// setPendingSkipLocked creates the request for a plan, and wakes the halted session. No request may be pending, because
// s.requested stays closed until finishSkip replaces it.
func (s *haltState) setPendingSkipLocked(plan skipPlan, deadLetter bool) *skipRequest {
	s.skip = &skipRequest{
		halt: s.current, plan: plan, deadLetter: deadLetter, acceptedAt: time.Now(), done: make(chan struct{}),
	}
	if plan.possibleLoss != nil && plan.possibleLoss.Reason == loss.Purged {
		// The possible loss keeps the id under which the status has listed the halt.
		s.skip.lossID = problem.List(s.opts.Name, []problem.Problem{s.current.cause()})[0].ID
	}

	close(s.requested)
	return s.skip
}

// skipRequested returns a channel that is closed once a skip is pending.
func (s *haltState) skipRequested() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requested
}

// pendingSkip returns the request that is accepted but not stored yet, or nil.
func (s *haltState) pendingSkip() *skipRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.skip
}

// finishSkip completes the pending request, if there is one, with the result err. No session may be running.
func (s *haltState) finishSkip(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.skip != nil {
		s.skip.err = err
		close(s.skip.done)
		s.skip, s.requested = nil, make(chan struct{})
	}
}
