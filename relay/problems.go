package relay

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/hold"
)

// Relay.Status reports what is wrong as one list of problems. Many components contribute to that list, and some advice
// is safe only in view of the whole: for example, "restart" must not be suggested while a restart would lose rows. Each
// call of Status therefore creates a problemCollector, which works in three phases:
// 1. The components add their problems. The collector removes unsafe steps, and adds the relay's flags (such as
//    --config) to each command.
// 2. finish calls problem.List, which sorts the problems and gives them ids. List merges a problem into the problem
//    that causes it, or that has the same remedy. The merged problem becomes a line in the other's Effects, and its
//    rows are counted there.
// 3. finish adds what depends on the merged list, such as the fix commands, which contain the ids.
//
// During a stall, addWaitingRows completes the problem of each topic before the merge, and addStallEffects describes
// the totals after it.

// problemCollector collects the problems for one call of Relay.Status.
type problemCollector struct {
	opts     *Options
	progress *activity // of the goroutine that takes the status
	// purgedRowsErr is set if MySQL has purged the binlog of rows that wait for a stalled topic, so that the running
	// session has their only copy. It is read once, so that all parts of the Status agree. It has two values:
	//   - errWaitingRowsPurged: ending the stall would save the rows, and a restart would lose them.
	//   - errPurgedRowsHalted: the relay has also halted at a held row, so ending the stall cannot save the rows.
	purgedRowsErr error
	problems      []problem.Problem
	measurements  measurements
	// earlyDeletes has the tables in which someone has deleted rows that may have been unpublished. It comes from the
	// stored checkpoint.
	earlyDeletes loss.EarlyDeletes
	// checkpointInSnapshot is set while the stored checkpoint is inside a snapshot. Status.Snapshot ends when the last row
	// has been read, but the checkpoint stays in the snapshot for as long as one of those rows waits for its topic.
	checkpointInSnapshot bool

	stallEffect string // a phrase that says how a stall affects the other topics
	// spoolTrouble is set if the spool is full or failing. Its steps let the other topics continue.
	spoolTrouble problem.Problem
	// previouslyWrittenTopics are the stalled topics for which Kafka has acknowledged records before.
	previouslyWrittenTopics []string
	waitingTopics           map[string]hold.TopicReport // by name
}

// step tells the watchdog that the status is making progress.
func (c *problemCollector) step() { c.progress.enter(phaseWorking) }

// withoutUnsafeSteps returns p without the steps that restart the session, while the waiting rows can still be saved.
// With errPurgedRowsHalted it keeps those steps, because the advice is then to restart.
func (c *problemCollector) withoutUnsafeSteps(p problem.Problem) problem.Problem {
	if errors.Is(c.purgedRowsErr, errWaitingRowsPurged) {
		p.Steps = p.Steps.WithoutRestarts()
	}
	return p
}

// addWithFlagsSet adds problems whose commands already include the relay's flags.
func (c *problemCollector) addWithFlagsSet(problems ...problem.Problem) {
	for _, p := range problems {
		c.problems = append(c.problems, c.withoutUnsafeSteps(p))
	}
}

// add adds problems, after it has added the relay's flags to their commands.
func (c *problemCollector) add(problems ...problem.Problem) {
	c.step()
	for _, p := range problems {
		if p.Code == problem.CheckpointFailing && len(p.Steps) == 0 && c.opts.Target.StoreInKafka {
			// The code's default step is about backups that lock a MySQL table.
			p.Steps = problem.Hint("check that the brokers are running, and the network path and any firewalls between " +
				"this host and Kafka; the checkpoint needs the leader of its topic and the transaction coordinator")
		}
		c.addWithFlagsSet(p.Completed(c.opts.withFlags))
	}
}

// setStallEffect takes a problem p which says that the spool is full or failing. In the list of problems, p gets no
// entry of its own: addStallEffects shows its text and steps as part of the stall.
func (c *problemCollector) setStallEffect(p problem.Problem) {
	c.stallEffect, c.spoolTrouble = p.What, c.withoutUnsafeSteps(p)
}

// setReadiness takes the reasons why the instance is not ready. It sets st.Cause and st.Reason from the halt, if there
// is one, and otherwise from the first reason that is not Latent (one that may still turn out to be brief). It also
// adds the reasons as problems, ahead of those collected so far, so that they come first among problems of the same
// code.
func (c *problemCollector) setReadiness(st *status.Status, reasons []blocker) {
	st.Cause, st.Reason = firstReason(c.opts, st, reasons)

	others := c.problems
	c.problems = make([]problem.Problem, 0, len(reasons)+len(others))
	for _, b := range reasons {
		if b.Code != "" { // an instance that is still starting is not ready, but has no problem
			c.add(b.Problem)
		}
	}
	c.problems = append(c.problems, others...)
}

var stdoutOnlyProblem = problem.New(problem.StdoutOnly,
	"this run only prints records: nothing reaches Kafka, and no relay that publishes can use the same http.address")

// finish adds the remaining problems, and sets st.Problems. The rest of st must be complete.
func (c *problemCollector) finish(st *status.Status) {
	if c.opts.Target.onlyPrints() {
		c.add(stdoutOnlyProblem)
	}

	c.addFindings(st)
	if st.Stall != nil {
		c.addWaitingRows(st)
	}

	st.Warnings = problem.Warnings(c.problems)
	if c.spoolTrouble.What != "" {
		st.Warnings = append(st.Warnings, quote.Terminal(c.spoolTrouble.Line()))
	}

	// List never returns nil, and gives every problem at least one step.
	st.Problems = problem.List(st.Name, c.problems)
	for i, p := range st.Problems {
		c.step()
		// WithFix adds the fix commands that can resolve the problem, and hides the manual steps that they replace.
		st.Problems[i] = p.WithFix(c.opts.withFlags)
		// WithAnswer suggests "fix --nothing-deleted", which would be wrong if rows are known to have been deleted.
		if !c.earlyDeletes.In(p.Rows.Table, p.Rows.From) {
			st.Problems[i] = st.Problems[i].WithAnswer(c.opts.withFlags)
		}
	}

	if st.Stall != nil {
		c.addStallEffects(st.Stall, st.Problems)
	}

	// If the problems include rows that are not in Kafka, qualify rewrites the audit's summary to say so.
	if st.Audit != nil {
		st.Audit.Qualify(st.Problems)
	}
}

// addWaitingRows adds to the problem of each stalled topic the number of waiting rows. If the topic can be skipped, it
// also adds the steps that resolve the stall without making the topic work.
func (c *problemCollector) addWaitingRows(st *status.Status) {
	stall := st.Stall
	topics := make(map[string]status.StalledTopic, len(stall.Topics))
	for _, t := range stall.Topics {
		topics[t.Topic] = t
	}

	for i := range c.problems {
		p := &c.problems[i]
		t, waits := topics[p.Topic]
		// Consider only the stalls of topics that have waiting rows. p.Follows has the codes that can cause p. A stall that
		// follows from a poison row is left out, because List shows it as an effect of that halt.
		if p.Code != problem.TopicStalled || !waits || slices.Contains(p.Follows, problem.PoisonRow) {
			continue
		}

		delete(topics, p.Topic) // count the rows once, even if the topic has a second problem for its schema
		p.Rows.Count, p.Waited = int64(t.Rows), wholeSeconds(t.OldestSeconds)
		// SkipCommand is empty unless the topic itself is the cause and may be skipped. It is always empty if purgedRowsErr
		// is set, so the steps below can restart the session without passing through withoutUnsafeSteps. It already has the
		// relay's flags.
		if t.SkipCommand == "" {
			continue
		}

		// Countable lets WithFix offer to publish the corrected rows. That requires fix to count all waiting rows in advance,
		// which it cannot do if some may come from a snapshot.
		inSnapshot := st.Snapshot != nil || c.checkpointInSnapshot
		p.Countable = !inSnapshot
		p.Steps = slices.Clip(p.Steps)
		// Polling and snapshots read the rows from the table again after a restart, so they would see an UPDATE.
		if st.Source.Mode == "poll" || inSnapshot {
			correct := "if the rows name a wrong topic, correct them in their table with one UPDATE, and restart"
			if inSnapshot { // the binlog still has the INSERTs with the wrong topic
				correct += "; rows that are newer than the snapshot then wait again, and status prints the step for those " +
					"once the snapshot's rows are published"
			}
			p.Steps = append(p.Steps, problem.Step{Kind: problem.Publish, Text: correct, Restarts: true})
		}
		const drop = "to skip the waiting rows and list them as skipped (or, with --dead-letter, keep them), run"
		p.Steps = append(p.Steps, problem.Run(problem.GiveUp, drop, t.SkipCommand).Restarting())
	}
}

// addStallEffects adds to each problem in list the number of rows that wait because of it, over all of its topics. The
// facts that concern the stall as a whole, such as the room in the spool, are added only to the first problem that
// keeps rows waiting.
func (c *problemCollector) addStallEffects(stall *status.Stall, list []problem.Problem) {
	for i := range list {
		p := &list[i]
		// RowsWait is true if the problem's rows are only delayed, as in a stall or an outage, and need no repair.
		// problem.Summary relies on this effect being the first.
		if p.RowsWait() && p.Rows.Count > 0 {
			p.Effects = slices.Insert(slices.Clone(p.Effects), 0, fmt.Sprintf("at least %s waiting, the oldest for %s",
				quote.Counted(p.Rows.Count, "row is", "rows are"), quote.Span(p.Waited)))
		}
		if p.Code == problem.TopicStalled && p.Rows.Count > 0 {
			c.addOldestRow(p)
			if i < maxSimilarTopicSearches {
				c.addSimilarTopic(p)
			}
		}
		// A topic that has accepted records before is not misspelled. Its ACLs are the cause, so the steps that change or
		// discard rows are hidden. Any other topic needs those steps, and shows only one way to grant the ACLs instead. The
		// hidden steps still appear in JSON.
		if denied := p.Reason == "not_authorized"; denied && slices.Contains(c.previouslyWrittenTopics, p.Topic) {
			p.Steps = p.Steps.OnlyFixesShown()
		} else if denied {
			p.Steps = p.Steps.OneFixCommandShown()
		}
	}

	i := slices.IndexFunc(list, func(p problem.Problem) bool {
		return p.Code == problem.TopicStalled || p.Code == problem.KafkaUnavailable
	})
	if i < 0 {
		return
	}

	p := &list[i]
	// OthersFlow means that nothing blocks the other topics. If stallEffect is empty nevertheless, Kafka has acknowledged
	// nothing since the newest stall began. The phrase for that case is left out if the cause is a poison row.
	if c.stallEffect != "" {
		p.Effects = append(p.Effects, c.stallEffect)
	} else if p.Code == problem.TopicStalled && stall.OthersFlow && p.Reason != "poison" {
		p.Effects = append(p.Effects, "this stall does not block other topics, although none has had a new record recently")
	}
	if stall.MarkingWaits && stall.OthersFlow {
		p.Effects = append(p.Effects,
			"the cleanup also waits: until the stall ends, it does not mark or delete newer rows of any topic")
	}
	if stall.RoomBytes != nil && stall.OthersFlow {
		p.Effects = append(p.Effects,
			"the spool has room for another "+quote.Bytes(*stall.RoomBytes)+" of waiting rows; after that, all topics wait")
	}
	// Show the remaining time only if it is known, and the binlog has not been purged already.
	if stall.HeadroomSeconds != nil && c.purgedRowsErr == nil {
		p.Effects = append(p.Effects,
			"MySQL keeps the binlog of the waiting rows for another "+quote.Span(wholeSeconds(*stall.HeadroomSeconds)))
	}

	// Insert the steps for the spool before the final steps that discard rows. The first of those steps is "resolve the
	// stall", which p already covers.
	last := len(p.Steps)
	for last > 0 && p.Steps[last-1].Kind == problem.GiveUp {
		last--
	}
	if len(c.spoolTrouble.Steps) > 1 {
		p.Steps = slices.Insert(slices.Clone(p.Steps), last, c.spoolTrouble.Steps[1:]...)
	}
}

func wholeSeconds(s float64) time.Duration { return time.Duration(s) * time.Second }
