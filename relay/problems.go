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

// problemCollector collects the problems of one Status.
type problemCollector struct {
	o *Options
	// purgedRowsErr is the result of Relay.purgedRowsErr, taken once so that all parts of the Status agree.
	purgedRowsErr error
	problems      []problem.Problem
	// earlyDeletes are those of the stored checkpoint.
	earlyDeletes loss.EarlyDeletes

	// What a stall means for the other topics, and the steps that would give them room.
	stallEffect string
	stallSteps  problem.Steps
	// previouslyWrittenTopics are the stalled topics that have acknowledged records earlier.
	previouslyWrittenTopics []string
}

// withoutUnsafeSteps drops the steps that would lose rows now.
func (c *problemCollector) withoutUnsafeSteps(p problem.Problem) problem.Problem {
	if errors.Is(c.purgedRowsErr, errWaitingRowsPurged) {
		p.Steps = p.Steps.WithoutRestarts()
	}
	return p
}

// addWithFlagsSet adds a problem whose commands have their flags.
func (c *problemCollector) addWithFlagsSet(p problem.Problem) {
	c.problems = append(c.problems, c.withoutUnsafeSteps(p))
}

func (c *problemCollector) add(problems ...problem.Problem) {
	for _, p := range problems {
		c.addWithFlagsSet(p.Completed(c.o.advice))
	}
}

// addWithWarning adds problems that are among st.Warnings too.
func (c *problemCollector) addWithWarning(st *Status, problems ...problem.Problem) {
	before := len(c.problems)
	c.add(problems...)
	st.Warnings = append(st.Warnings, problem.Lines(c.problems[before:])...)
}

// addStallWarning adds a warning that the list shows as a part of the longest stall.
func (c *problemCollector) addStallWarning(st *Status, p problem.Problem) {
	p = c.withoutUnsafeSteps(p)
	st.Warnings = append(st.Warnings, quote.Terminal(p.Line()))
	c.stallEffect, c.stallSteps = p.What, p.Steps
}

// setReadiness sets the readiness of st, and adds its problems before the others of their code.
func (c *problemCollector) setReadiness(st *Status, reasons []blocker) {
	st.Cause, st.Reason = firstReason(c.o, st, reasons)
	others := c.problems
	c.problems = nil
	for _, b := range reasons {
		if b.Code != "" {
			c.add(b.Problem)
		}
	}
	c.problems = append(c.problems, others...)
}

var stdoutOnlyProblem = problem.New(problem.StdoutOnly,
	"this run only prints records: nothing reaches Kafka, and no relay that publishes can use the same http.address")

// finish sets st.Problems. It must be the last change of st.
func (c *problemCollector) finish(st *Status) {
	if c.o.SinkType == "stdout" {
		c.add(stdoutOnlyProblem)
	}
	uncounted := c.deadLettersUncounted(st) // before their problems are read
	if c.o.DeadLetters != nil && st.Role == RoleActive {
		c.add(c.o.DeadLetters.Problems()...)
	}
	if c.o.PendingRows != nil && st.Role == RoleActive {
		c.add(c.o.PendingRows.Problems(st.Ready && st.Snapshot == nil && st.LagSeconds < time.Minute.Seconds())...)
	}
	if st.Stall != nil {
		c.addWaitingRows(st)
	}
	st.Problems = problem.List(st.Name, c.problems)
	for i, p := range st.Problems {
		st.Problems[i] = p.WithFix(c.o.advice)
		if !c.earlyDeletes.In(p.Rows.Table, p.Rows.From) {
			st.Problems[i] = st.Problems[i].WithAnswer(c.o.advice)
		}
	}
	if st.Stall != nil {
		c.addStallEffects(st.Stall, st.Problems)
	}
	if st.Audit != nil {
		st.Audit.qualify(st.Problems)
	}
	if uncounted && len(st.Problems) == 0 {
		st.Problems = nil
	}
}

// deadLettersUncounted reports whether dead letters from before the start may be unlisted. A standby lists none.
func (c *problemCollector) deadLettersUncounted(st *Status) bool {
	backlog := c.o.Wiring.DeadLetters
	return backlog != nil && !backlog.Counted() && (st.Role == RoleActive || st.Cause == CauseStarting)
}

// addWaitingRows adds to each stalled topic its rows, and the ways to do without the topic.
func (c *problemCollector) addWaitingRows(st *Status) {
	x := st.Stall
	topics := make(map[string]StalledTopic, len(x.Topics))
	for _, t := range x.Topics {
		topics[t.Topic] = t
	}
	for i := range c.problems {
		p := &c.problems[i]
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

// addStallEffects says in each problem how many rows wait because of it, in all of its topics. It adds what holds for all
// stalled topics to the first problem that keeps rows waiting.
func (c *problemCollector) addStallEffects(x *StallStatus, list []problem.Problem) {
	for i := range list {
		p := &list[i]
		if p.RowsWait() && p.Rows.Count > 0 {
			p.Effects = slices.Insert(slices.Clone(p.Effects), 0, fmt.Sprintf("at least %s waiting, the oldest for %s",
				quote.Counted(p.Rows.Count, "row is", "rows are"), quote.Span(p.Waited)))
		}
		if p.Reason == "not_authorized" && slices.Contains(c.previouslyWrittenTopics, p.Topic) { // the rows are not at fault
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
	if c.stallEffect != "" {
		p.Effects = append(p.Effects, c.stallEffect)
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
	if x.HeadroomSeconds != nil && c.purgedRowsErr == nil {
		p.Effects = append(p.Effects,
			"MySQL keeps the binlog of the waiting rows for another "+quote.Span(wholeSeconds(*x.HeadroomSeconds)))
	}

	last := len(p.Steps)
	for last > 0 && p.Steps[last-1].Kind == problem.GiveUp {
		last--
	}
	if len(c.stallSteps) > 1 { // the first is to end the stall
		p.Steps = slices.Insert(slices.Clone(p.Steps), last, c.stallSteps[1:]...)
	}
}

func wholeSeconds(s float64) time.Duration { return time.Duration(s) * time.Second }
