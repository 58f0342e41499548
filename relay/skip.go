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
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// Skipper is a relay whose halts can be skipped. *Relay implements it.
type Skipper interface {
	Skip(ctx context.Context, position string, deadLetter bool) (string, error)
}

// Skip ends the current halt. position must be the one that the halt names (HaltStatus.Position). With newDeadLetter, a
// poison row goes to its dead-letter topic instead of being dropped. Skip blocks until the decision is in the
// checkpoint; if ctx ends first, the request stays pending. Safe for concurrent use.
func (r *Relay) Skip(ctx context.Context, position string, deadLetter bool) (string, error) {
	if err := r.CanRestart(ctx); err != nil {
		return "", fmt.Errorf("nothing was skipped: %w", err)
	}
	var warning string
	if h, _ := r.halts.get(); deadLetter && h != nil && h.Poison != nil {
		var err error
		if warning, err = r.o.checkDeadLetter(ctx, h.Poison); err != nil {
			return "", err
		}
	}
	repair := poisonrows.IsRepair(ctx)
	if h, _ := r.halts.get(); repair && h != nil && h.Poison != nil {
		r.history.corrected.Store(position, true)
	}
	req, err := r.halts.requestSkip(position, deadLetter, repair)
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

// errSkipRequested restarts a halted session. The next one stores the skip together with its fencing token.
var errSkipRequested = errors.New("the operator skipped the halt")

// missingCheckpointPosition is the position that names a lost checkpoint.
const missingCheckpointPosition = "missing-checkpoint"

// skipPlan is what skipping a halt does to the checkpoint.
type skipPlan struct {
	position string // what the operator must name; empty if the halt cannot be skipped
	effect   string // completes "to ..."

	row                   *checkpoint.Skip
	addGTIDs, removeGTIDs *gtid.Set
	possibleLoss          *loss.Loss // the rows that the skip may pass without naming them
	// forgetColumns is set if the transactions may include DDL, which would invalidate the stored column layouts.
	forgetColumns bool
	// forgetCoordinates is set if the source would otherwise find the same gap again, from the stored binlog coordinates or
	// by asking for the last transaction once more.
	forgetCoordinates bool
	// isRetry is set if the halted row is only to be tried again, perhaps with a permit.
	isRetry bool
	permit  *poisonrows.Permit
	// isRepair is set if fix publishes the rows from their table, so that the skip does not drop them.
	isRepair bool
}

// kind says whether the skip may abandon rows.
func (p skipPlan) kind() problem.Kind {
	if p.row != nil || p.addGTIDs != nil || p.possibleLoss != nil {
		return problem.GiveUp
	}
	return problem.Fix
}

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
	case errors.As(h.Source, &columns):
		return row(columns.position, columns.table, "")
	case h.lastStored() != nil:
		return skipPlan{position: missingCheckpointPosition, effect: "continue from the last stored position in the current store"}
	case errors.As(h.Source, &lost) && lost.stoodBy:
		return skipPlan{effect: "publish everything in the binlogs again, once this instance is stopped"}
	case errors.As(h.Source, &source) && !h.atStart:
		return planSourceSkip(source).withPossibleLoss(h.unread(), source.Reason)
	}
	return skipPlan{}
}

func planSourceSkip(e *binlog.SourceError) skipPlan {
	plan := skipPlan{forgetColumns: true, forgetCoordinates: true}
	switch {
	case e.Lost != nil && !e.Lost.IsEmpty():
		plan.position, plan.removeGTIDs = e.Lost.String(), e.Lost
		plan.effect = "remove these GTIDs from the checkpoint and publish whatever this server has under them"
	case e.Missing != nil && !e.Missing.IsEmpty():
		plan.position, plan.addGTIDs = e.Missing.String(), e.Missing
		plan.effect = "discard the outbox rows of these transactions"
	case e.At != "":
		plan.position = e.At
		plan.effect = "discard the outbox rows of the transactions that have no GTID"
	default:
		set, err := gtid.ParseSet(e.GTID)                     // two GTIDs for an XA transaction
		if one, notOne := gtid.Parse(e.GTID); notOne == nil { // as a set, "0-1-42" would include all before it
			set = new(gtid.Set)
			set.Add(one)
		}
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

// withPossibleLoss adds the possible loss. Only GTIDs that were lost in a failover can be skipped without one.
func (p skipPlan) withPossibleLoss(unread *loss.Loss, cause binlog.Reason) skipPlan {
	p.possibleLoss = unread
	switch {
	case p.position == "", p.possibleLoss == nil && p.removeGTIDs != nil:
		return p
	case p.possibleLoss == nil:
		detail := fmt.Sprintf("the relay skipped %s without reading it (%s)", p.position, cause)
		p.possibleLoss = &loss.Loss{Reason: loss.Skipped, Detail: detail}
	case p.removeGTIDs != nil:
		p.effect += ", without any unread rows that its binlog lacks"
	}
	p.effect += " (recorded as a possible loss)"
	return p
}

// dmlReasons occur only in transactions that change rows.
var dmlReasons = []binlog.Reason{
	binlog.ReasonColumnsUnknown, binlog.ReasonTableNames, binlog.ReasonStatementWrite,
	binlog.ReasonUnknownXA, binlog.ReasonSpoolFull, binlog.ReasonCompression,
}

// commandToResolve returns the command that ends h, or "" if only its remedy does.
func (o *Options) commandToResolve(h *HaltError) string {
	if last := h.lastStored(); last != nil && o.exitsOn(h) {
		return o.advice("outbox-relay checkpoint set " + quote.Shell(last.GTIDSet.String()))
	}
	if lost, ok := errors.AsType[*lostCheckpoint](h.Source); ok && lost.stoodBy {
		return o.advice("outbox-relay checkpoint set ''")
	}
	word := planSkip(h).position
	if word == "" {
		return ""
	}
	if name, _ := cutPosition(word); quote.Shell(name) != name { // a # inside a word needs no quotes
		word = quote.Shell(word)
	}
	command := "outbox-relay skip " + word
	if o.SkipCommand != nil {
		return o.SkipCommand(command)
	}
	return command
}

// skipRequest is a skip that was accepted.
type skipRequest struct {
	halt       *HaltError
	plan       skipPlan
	deadLetter bool
	acceptedAt time.Time // when it was accepted
	lossID     string    // for plan.unread; empty to derive it
	// published counts the acknowledged rows of the halted transaction, if known. Used by Run's goroutine only.
	published checkpoint.Begun
	// readBeforeHalt has the transactions whose UPDATEs the checkpoint lists, or is nil. Kafka refuses a row only after the pump
	// has gone on, so the next session reads them again.
	readBeforeHalt *gtid.Set

	done chan struct{} // closed once the skip is stored or has failed
	err  error
}

// await reports whether the request is done before ctx ends.
func (r *skipRequest) await(ctx context.Context) bool {
	select {
	case <-r.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// apply changes c. Applying it twice has no further effect.
func (r *skipRequest) apply(c *checkpoint.Checkpoint) {
	p := r.plan
	if p.row != nil {
		c.Skips = slices.DeleteFunc(c.Skips, func(old checkpoint.Skip) bool { return old.Position == p.position })
		c.Skips = append(c.Skips, *p.row)
	}
	if r.published.Rows > 0 {
		setPartialTransaction(c, r.published)
	}
	if p.row == nil && !p.isRetry {
		c.Stalled = nil
	}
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

// logAndCount counts and logs a stored skip.
func (r *skipRequest) logAndCount(log *slog.Logger, m *metrics) {
	h := r.halt.status()
	if p := r.plan.permit; p != nil {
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

// requestSkip accepts a skip of the current halt, or joins the same pending one.
func (s *haltState) requestSkip(position string, deadLetter, repair bool) (*skipRequest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.current
	switch {
	case s.skip != nil && !s.skip.plan.isRetry && s.skip.plan.position == position && s.skip.deadLetter == deadLetter:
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
	case s.o.exitsOn(h):
		return nil, errors.New("nothing was skipped: the relay is exiting; run the command again once it has")
	case deadLetter:
		plan.row.DeadLetter = true
		plan.effect = "send this row to the dead-letter topic"
		if strings.HasSuffix(h.Poison.Reason, "too_large") {
			plan.effect += ", without its value if that exceeds limits.row or the topic's limit; " +
				"keep the row in MySQL, since redrive cannot restore the value"
		}
	}
	return s.setPendingSkip(plan, deadLetter), nil
}

// setPendingSkip makes a plan for the current halt pending. The caller holds mu.
func (s *haltState) setPendingSkip(plan skipPlan, deadLetter bool) *skipRequest {
	s.skip = &skipRequest{halt: s.current, plan: plan, deadLetter: deadLetter, acceptedAt: time.Now(), done: make(chan struct{})}
	if plan.possibleLoss != nil && plan.possibleLoss.Reason == loss.Purged {
		s.skip.lossID = problem.List(s.o.Name, []problem.Problem{s.current.cause()})[0].ID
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

func (s *haltState) pendingSkip() *skipRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.skip
}

// finishSkip reports the outcome of the pending skip, if there is one. No session may be running.
func (s *haltState) finishSkip(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.skip != nil {
		s.skip.err = err
		close(s.skip.done)
		s.skip, s.requested = nil, make(chan struct{})
	}
}
