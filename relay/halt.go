package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// When the relay cannot continue without leaving out a row, it "halts": it stops reading, and normally stays up so that
// it can tell the operator what happened and how to continue. This file defines the cause of a halt (HaltError), the
// messages and the status that are derived from it, and the relay's current halt (haltState). The code that resolves a
// halt is in skip.go and halt_retry.go.

// HaltError is why a relay cannot continue without leaving out rows. Exactly one of Poison and Source is set.
type HaltError struct {
	Poison *poison.Poison
	Source error // a *binlog.SourceError, columns that do not fit the rules, or a lost checkpoint

	commitMicros int64          // of the halted row's transaction; 0 if unknown
	atStart      bool           // no session is running
	retrying     bool           // the relay checks periodically whether the cause is gone
	command      string         // ends the halt
	remedy       *problem.Steps // with the relay's flags in its commands; nil until the halt is set
	noDeadLetter bool           // the dead-letter topic does not exist
	relay        *Relay         // the relay that waits in this halt; nil if the relay exits
	extendedLoss *loss.Loss     // replaces the Unread of the source's error; see Relay.extendHaltLoss
}

func isHalt(err error) bool { return errors.As(err, new(*HaltError)) }

// Columns reports whether the rules do not fit a row's columns. A binlog without column names does not count: that is
// an error of the source.
func (h *HaltError) Columns() bool {
	return errors.As(h.Source, new(*columnsError)) && !errors.As(h.Source, new(*router.NamesError))
}

// Unwrap returns the cause.
func (h *HaltError) Unwrap() error {
	if h.Poison != nil {
		return h.Poison
	}
	return h.Source
}

// Error says what happened, how to fix it, and last the command that ends the halt.
func (h *HaltError) Error() string {
	s := h.status()
	text := "halted: "
	switch {
	case h.Poison != nil && s.GTID != "":
		text = "halted at transaction " + s.GTID + ": "
	case strings.HasPrefix(s.Position, snapshot.PositionPrefix):
		text = "halted in the snapshot: "
	}
	text += s.Message

	remedy, byFix := h.remedySteps(), h.fixSteps()
	if len(byFix) > 0 { // fix tries the row again, and would find no problem after a reload
		remedy = slices.DeleteFunc(slices.Clone(remedy), func(step problem.Step) bool { return step == problem.Reload })
	}
	if len(remedy) > 0 {
		text += "; " + remedy.Line()
	}
	if s.Retrying {
		text = problem.Join(text, "the relay keeps retrying")
	}
	for _, step := range byFix {
		text = problem.Join(text, step.Line())
	}
	if s.Command != "" {
		text = problem.Join(text, h.skipStep().Line())
	}
	return quote.Terminal(text)
}

// IncludesAdvice keeps status.Sentence from repeating the checkpoint store's advice, which Error prints.
func (*HaltError) IncludesAdvice() {}

// Reason returns the reason label of the outbox_relay_halted metric.
func (h *HaltError) Reason() string {
	var source *binlog.SourceError
	switch {
	case h.Poison != nil:
		return "poison"
	case errors.As(h.Source, &source):
		return string(source.Reason)
	case errors.As(h.Source, new(*lostCheckpoint)):
		return "checkpoint_lost"
	}
	return "columns"
}

// unread describes the rows that a skip would discard without reading them, or returns nil if the source has described
// none.
func (h *HaltError) unread() *loss.Loss {
	if source, ok := errors.AsType[*binlog.SourceError](h.Source); ok {
		return cmp.Or(h.extendedLoss, source.Unread)
	}
	return nil
}

// cause returns what happened, and the steps that lose no rows. Their commands do not have the relay's flags yet.
func (h *HaltError) cause() problem.Problem {
	if p := h.Poison; p != nil {
		found := problem.New(problem.PoisonRow, p.Error(), poisonRemedy(p)...)
		found.Reason, found.Topic, found.Subject = p.Reason, p.Topic, p.Position
		found.Countable = p.IsPredictableFromBinlog()
		if p.Table != "" {
			found.Rows = problem.Rows{Count: 1, Table: p.Table}
		}
		if p.ID != "" {
			found.Rows.FirstIDs = []string{p.IDText()}
		}
		return found
	}
	if h.Source == nil {
		return problem.New(problem.Halted, "the cause is unknown")
	}

	found := problem.From(problem.Halted, h.Source)
	found.Reason = h.Reason()
	var (
		source  *binlog.SourceError
		columns *columnsError
		lost    *lostCheckpoint
	)
	switch {
	case errors.As(h.Source, &source):
		found.Subject = source.GTID
		if source.Reason == binlog.ReasonPurged {
			found.Code, found.Subject = problem.BinlogPurged, planSourceSkip(source).position
		}
		if source.Copy {
			found.Code = problem.ServerCopied
		}
		if unread := h.unread(); unread != nil {
			found.Rows = problem.Rows{From: unread.From, To: unread.To}
			found.Restored = unread.Reason == loss.BinlogReset
			found.ID = unread.ExpectedID() // of the possible loss that a skip makes of this halt
		}
		if len(found.Steps) == 0 && source.Reason == binlog.ReasonPoll {
			found.Steps = problem.Steps{problem.Run(problem.Fix, "to see what to correct, run", "outbox-relay check")}
		}
	case errors.As(h.Source, &columns):
		found.Subject, found.Rows = columns.position, problem.Rows{Count: 1, Table: columns.table}
		found.Steps = problem.Hint("correct the rules and reload; until all such rows are published, " +
			"the rules must fit the columns of this row, even if the table has been altered since")
	case errors.As(h.Source, &lost):
		found.Steps = lost.remedy()
	}
	return found
}

// causeWithRemedy is like cause, but has the complete steps from remedyFor once the halt is set.
func (h *HaltError) causeWithRemedy() problem.Problem {
	p := h.cause()
	if h.remedy != nil {
		p.Steps = *h.remedy
	}
	return p
}

// remedySteps returns the advice for a one-line message. If a restart would lose waiting rows, the advice begins with
// that warning, because such a message has no other problem beside it that could warn.
func (h *HaltError) remedySteps() problem.Steps {
	steps := h.causeWithRemedy().Steps
	if h.relay != nil && errors.Is(h.relay.purgedRowsError(), errWaitingRowsPurged) {
		return slices.Concat(problem.Hint(errWaitingRowsPurged.Error()), steps.After("only then "))
	}
	return steps
}

// fixSteps returns the ways in which fix ends a halt at a poison row. It needs a running relay.
func (h *HaltError) fixSteps() (steps problem.Steps) {
	if h.Poison == nil || h.relay == nil || h.command == "" {
		return nil
	}
	o := &h.relay.opts
	listed := problem.List(o.Name, []problem.Problem{h.cause()})[0]
	if step, ok := listed.FixRow(o.withFlags); ok {
		steps = append(steps, step)
	}
	return append(steps, problem.GiveUpRowStep(listed.ID, o.withFlags))
}

// skipStep returns the step with the command that ends the halt.
func (h *HaltError) skipStep() problem.Step {
	plan := planSkip(h)
	if h.Poison != nil {
		plan.effect += " and list it as skipped"
	}
	if h.Poison != nil && !h.noDeadLetter {
		plan.effect += " (or, with --dead-letter, send it to poison.topic)"
	}
	return problem.Run(plan.kind(), "to "+plan.effect+", run", h.command).Restarting()
}

// problem returns the halt as an entry for Status.Problems. Its commands have the relay's flags.
func (h *HaltError) problem(since time.Time) problem.Problem {
	p := h.causeWithRemedy()
	p.Blocks, p.Since, p.Steps = true, since, slices.Clone(p.Steps)
	if gtid := h.status().GTID; gtid != "" && h.Poison != nil {
		p = p.After("halted at transaction " + gtid + ": ")
	}
	if h.retrying {
		p.Effects = []string{"the relay keeps retrying"}
	}
	for i := range p.Steps {
		p.Steps[i].Restarts = p.Steps[i].Restarts || !h.retrying
	}
	if h.command != "" {
		p.Steps = append(p.Steps, h.skipStep())
	}
	return p
}

// status returns all fields but Since.
func (h *HaltError) status() status.Halt {
	plan := planSkip(h)
	s := status.Halt{
		Reason: h.Reason(), Message: h.cause().What, Remedy: h.remedySteps().Line(), Retrying: h.retrying,
		Position: plan.position, Command: h.command, Effect: plan.effect,
	}
	if plan.possibleLoss != nil && plan.position != "" {
		s.Loss = string(plan.possibleLoss.Reason)
	}
	var (
		source  *binlog.SourceError
		columns *columnsError
	)
	switch p := h.Poison; {
	case p != nil:
		s.PoisonReason = p.Reason
		s.GTID = p.GTID
		s.Table = p.Table
		s.ID = p.IDText()
		s.Topic = p.Topic
	case errors.As(h.Source, &source):
		s.GTID = source.GTID
	case errors.As(h.Source, &columns):
		s.GTID, _ = poison.CutPosition(columns.position)
		s.Table = columns.table
	}
	if strings.HasPrefix(s.GTID, snapshot.PositionPrefix) || isPolled(s.GTID) {
		s.GTID = ""
	}
	return s
}

// retryable reports whether the state of a server causes the halt, so that it can end without an operator.
func (h *HaltError) retryable() bool {
	source, ok := errors.AsType[*binlog.SourceError](h.Source)
	sourceMayRecover := ok && source.Retry
	return sourceMayRecover || errors.As(h.Source, new(*lostCheckpoint))
}

func haltRetryDelay(failures int) time.Duration {
	return backoff.Delay(failures, time.Second, 10*time.Second)
}

// lastStored returns this process's copy of a lost checkpoint, or nil.
func (h *HaltError) lastStored() *checkpoint.Checkpoint {
	if lost, ok := errors.AsType[*lostCheckpoint](h.Source); ok {
		return lost.last
	}
	return nil
}

// columnsError means that the rules do not fit the columns of a row.
type columnsError struct {
	position, table string
	err             error // the router's errors, joined
}

func (e *columnsError) Unwrap() error { return e.err }

func (e *columnsError) Error() string {
	return fmt.Sprintf("the rules do not fit the row at %s, with the columns it had when it was written: %s",
		e.position, strings.ReplaceAll(e.err.Error(), "\n", "; "))
}

// lostCheckpoint means that the store has no checkpoint although this is not a first start.
type lostCheckpoint struct {
	cause   error                  // the store's
	last    *checkpoint.Checkpoint // the last one that this process saw, or nil
	stoodBy bool                   // it saw none, but took over from another instance
}

func (e *lostCheckpoint) Unwrap() error { return e.cause }

func (e *lostCheckpoint) Error() string {
	if e.stoodBy {
		return e.cause.Error() + ", but another instance was active before this one"
	}
	if e.last == nil {
		return e.cause.Error()
	}
	return fmt.Sprintf("%v; the last stored position was '%s'", e.cause, e.last.GTIDSet)
}

func (e *lostCheckpoint) remedy() problem.Steps {
	if e.stoodBy {
		return problem.Hint("copy that instance's checkpoint here, or stop this instance and start that one; " +
			"a restart without the checkpoint applies source.start, which can skip rows")
	}
	if e.last == nil {
		return problem.From(problem.Halted, e.cause).Steps
	}
	return problem.Hint("restore the original checkpoint store; " +
		"a restart without it applies source.start, which can skip rows")
}

// haltState is a relay's current halt and the operator's request to skip it. Safe for concurrent use.
type haltState struct {
	opts  *Options
	relay *Relay

	// mu guards the fields below.
	mu        sync.Mutex
	current   *HaltError
	since     time.Time
	skip      *skipRequest  // accepted but not yet stored
	requested chan struct{} // closed while skip is set
}

// set completes h and makes it the current halt. A retry that fails in the same way is not logged again. It may block
// for topicTimeout and purgedQueryTimeout.
func (s *haltState) set(h *HaltError) {
	if !s.opts.exitsOn(h) {
		h.relay = s.relay
		s.relay.extendHaltLoss(h)
		if current, _ := s.get(); current == nil { // the advice is logged once, so ask now what is purged
			_ = s.relay.CanRestart(context.Background())
		}
	}

	h.command = s.opts.commandToResolve(h)
	h.remedy = new(s.opts.remedyFor(h))
	h.noDeadLetter = s.opts.missingTopic(context.Background(), h.Poison) != ""
	now := h.status()

	// h is complete, and must not change from here on, because other goroutines read it without the lock.
	s.mu.Lock()
	before := s.current
	s.current = h
	if before == nil {
		s.since = time.Now().UTC()
	}
	s.mu.Unlock()

	if before != nil && before.Reason() == now.Reason && before.command == now.Command {
		return
	}
	attrs := []any{"reason", now.Reason, "err", now.Message}
	if s.opts.exitsOn(h) { // status will not be there to show the steps
		attrs = []any{"reason", now.Reason, "err", h}
	}
	if p := h.Poison; p != nil {
		attrs = append(attrs, "gtid", p.GTID, "table", p.Table, "id", p.IDText())
	}
	s.opts.Logger.Error("halted", attrs...)
}

func (s *haltState) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = nil
}

// get returns the current halt, or nil, and when the relay halted.
func (s *haltState) get() (*HaltError, time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current, s.since
}
