package relay

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// findings collects the problems of one Status.
type findings struct {
	o *Options
	// onlyCopy is the result of Relay.onlyCopy, taken once so that all parts of the Status agree.
	onlyCopy error
	problems []problem.Problem
	// earlyDeletes are those of the stored checkpoint.
	earlyDeletes loss.EarlyDeletes

	// What a stall means for the other topics, and the steps that would give them room.
	stallEffect string
	stallSteps  problem.Steps
	// acceptedBefore are the stalled topics that have acknowledged records earlier.
	acceptedBefore []string
}

// safe drops the steps that would lose rows now.
func (f *findings) safe(p problem.Problem) problem.Problem {
	if errors.Is(f.onlyCopy, errOnlyCopy) {
		p.Steps = p.Steps.WithoutRestarts()
	}
	return p
}

// addComplete adds a problem whose commands have their flags.
func (f *findings) addComplete(p problem.Problem) { f.problems = append(f.problems, f.safe(p)) }

func (f *findings) add(problems ...problem.Problem) {
	for _, p := range problems {
		f.addComplete(p.Completed(f.o.advice))
	}
}

// warn adds problems that are among st.Warnings too.
func (f *findings) warn(st *Status, problems ...problem.Problem) {
	before := len(f.problems)
	f.add(problems...)
	st.Warnings = append(st.Warnings, problem.Lines(f.problems[before:])...)
}

// warnOfStall adds a warning that the list shows as a part of the longest stall.
func (f *findings) warnOfStall(st *Status, p problem.Problem) {
	p = f.safe(p)
	st.Warnings = append(st.Warnings, quote.Terminal(p.Line()))
	f.stallEffect, f.stallSteps = p.What, p.Steps
}

// block sets the readiness of st, and adds its problems before the others of their code.
func (f *findings) block(st *Status, blockers []blocker) {
	st.Cause, st.Reason = firstReason(f.o, st, blockers)
	others := f.problems
	f.problems = nil
	for _, b := range blockers {
		if b.Code != "" {
			f.add(b.Problem)
		}
	}
	f.problems = append(f.problems, others...)
}

var stdoutOnly = problem.New(problem.StdoutOnly,
	"this run only prints records: nothing reaches Kafka, and no relay that publishes can use the same http.address")

// finish sets st.Problems. It must be the last change of st.
func (f *findings) finish(st *Status) {
	if f.o.SinkType == "stdout" {
		f.add(stdoutOnly)
	}
	uncounted := f.lettersUncounted(st) // before their problems are read
	if f.o.DeadLetters != nil && st.Role == RoleActive {
		f.add(f.o.DeadLetters.Problems()...)
	}
	if f.o.PendingRows != nil && st.Role == RoleActive {
		f.add(f.o.PendingRows.Problems(st.Ready && st.Snapshot == nil && st.LagSeconds < time.Minute.Seconds())...)
	}
	if st.Stall != nil {
		f.countWaiting(st)
	}
	st.Problems = problem.List(st.Name, f.problems)
	for i, p := range st.Problems {
		st.Problems[i] = p.WithFix(f.o.advice)
		if !f.earlyDeletes.In(p.Rows.Table, p.Rows.From) {
			st.Problems[i] = st.Problems[i].WithAnswer(f.o.advice)
		}
	}
	if st.Stall != nil {
		f.explainStall(st.Stall, st.Problems)
	}
	if st.Audit != nil {
		st.Audit.qualify(st.Problems)
	}
	if uncounted && len(st.Problems) == 0 {
		st.Problems = nil
	}
}

// lettersUncounted reports whether dead letters from before the start may be unlisted. A standby lists none.
func (f *findings) lettersUncounted(st *Status) bool {
	backlog := f.o.Wiring.DeadLetters
	return backlog != nil && !backlog.Counted() && (st.Role == RoleActive || st.Cause == CauseStarting)
}

// countWaiting adds to each stalled topic its rows, and the ways to do without the topic.
func (f *findings) countWaiting(st *Status) {
	x := st.Stall
	topics := make(map[string]StalledTopic, len(x.Topics))
	for _, t := range x.Topics {
		topics[t.Topic] = t
	}
	for i := range f.problems {
		p := &f.problems[i]
		t, waits := topics[p.Topic]
		if p.Code != problem.TopicStalled || !waits || slices.Contains(p.Follows, problem.PoisonRow) {
			continue
		}
		delete(topics, p.Topic) // it may also wait for its schema
		p.Rows.Count, p.Waited = int64(t.Rows), wholeSeconds(t.OldestSeconds)
		if t.SkipCommand == "" {
			continue
		}

		p.Steps, p.Countable = slices.Clip(p.Steps), st.Snapshot == nil
		if st.Source.Mode == "poll" || st.Snapshot != nil { // these read the rows as they are then
			const correct = "if the rows name a wrong topic, correct them in their table with one UPDATE, and restart"
			p.Steps = append(p.Steps, problem.Step{Kind: problem.Publish, Text: correct, Restarts: true})
		}
		const drop = "to skip the waiting rows and list them as skipped (or, with --dead-letter, keep them), run"
		p.Steps = append(p.Steps, problem.Run(problem.GiveUp, drop, t.SkipCommand).Restarting())
	}
}

// explainStall says in each problem how many rows wait because of it, in all of its topics. It adds what holds for all
// stalled topics to the first problem that keeps rows waiting.
func (f *findings) explainStall(x *StallStatus, list []problem.Problem) {
	for i := range list {
		p := &list[i]
		if p.RowsWait() && p.Rows.Count > 0 {
			p.Effects = slices.Insert(slices.Clone(p.Effects), 0, fmt.Sprintf("at least %s waiting, the oldest for %s",
				quote.Counted(p.Rows.Count, "row is", "rows are"), quote.Span(p.Waited)))
		}
		if p.Reason == "not_authorized" && slices.Contains(f.acceptedBefore, p.Topic) { // the rows are not at fault
			p.Steps = p.Steps.OnlyFixesShown()
		}
	}

	i := slices.IndexFunc(list, func(p problem.Problem) bool {
		return p.Code == problem.TopicStalled || p.Code == problem.KafkaUnavailable
	})
	if i < 0 {
		return
	}
	p := &list[i]
	if f.stallEffect != "" {
		p.Effects = append(p.Effects, f.stallEffect)
	} else if p.Code == problem.TopicStalled && x.OthersFlow && p.Reason != "poison" {
		p.Effects = append(p.Effects, "other topics are not held back, but none has received a record recently")
	}
	if x.MarkingWaits && x.OthersFlow {
		p.Effects = append(p.Effects,
			"the cleanup also waits: until the stall ends, it does not mark or delete newer rows of any topic")
	}
	if x.RoomBytes != nil && x.OthersFlow {
		p.Effects = append(p.Effects,
			"the spool has room for another "+quote.Bytes(*x.RoomBytes)+" of waiting rows; after that, all topics wait")
	}
	if x.HeadroomSeconds != nil && f.onlyCopy == nil {
		p.Effects = append(p.Effects,
			"MySQL keeps the binlog of the waiting rows for another "+quote.Span(wholeSeconds(*x.HeadroomSeconds)))
	}

	last := len(p.Steps)
	for last > 0 && p.Steps[last-1].Kind == problem.GiveUp {
		last--
	}
	if len(f.stallSteps) > 1 { // the first is to end the stall
		p.Steps = slices.Insert(slices.Clone(p.Steps), last, f.stallSteps[1:]...)
	}
}

func wholeSeconds(s float64) time.Duration { return time.Duration(s) * time.Second }
