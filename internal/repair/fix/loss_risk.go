package fix

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
)

// Closing a problem is dangerous, because afterwards nothing reports its rows and the cleanup may delete them. This
// file decides whether a problem may be closed. verifyComparison turns a comparison of rows with Kafka into a lossRisk,
// which is a reason why rows may still be missing. closeProblem closes the problem if there is no risk, or if the
// operator rules the risk out or accepts it.
//
// For example, a table has the ids 16 and 18, both rows are in Kafka, and the binlog of that time is gone. Row 17 was
// either rolled back or deleted, so fix asks the operator whether anything could have deleted rows.

// lossRisk describes why rows may still be missing from Kafka after fix has done what it can. The zero value means that
// there is no risk.
type lossRisk struct {
	// why is the explanation for the operator.
	why string
	// question is set if a row can be missing only if it was deleted from its table. The operator can then rule out the
	// risk by answering no. It points to one of the two variables below, so questions are compared as pointers.
	question *deletionQuestion
	// hasPoisonRows is set if some rows are still in their tables, but cannot be published until they are corrected.
	hasPoisonRows bool
	// whyTooEarly, if not empty, explains why the rows cannot be checked yet. Even --give-up is then refused, because it
	// could discard rows that a later run would publish.
	whyTooEarly string
}

// isZero reports whether there is no risk. It tests only why, so every risk must have an explanation.
func (risk lossRisk) isZero() bool { return risk.why == "" }

// plus combines two risks. The result keeps a question only if both risks have the same question, so that an answer
// about some rows cannot close the problem for other rows.
func (risk lossRisk) plus(other lossRisk) lossRisk {
	if risk.isZero() || other.isZero() {
		return cmp.Or(risk, other)
	}

	risk.why += "; " + other.why
	risk.hasPoisonRows = risk.hasPoisonRows || other.hasPoisonRows
	risk.whyTooEarly = cmp.Or(risk.whyTooEarly, other.whyTooEarly)
	if risk.question != other.question {
		risk.question = nil
	}
	return risk
}

// deletionQuestion asks the operator whether rows could have been deleted from their tables.
type deletionQuestion struct {
	text        string
	meaningOfNo string // what the operator asserts by answering no
}

// The first question is for rows that the relay may never have read. The second is for rows that the relay has
// published but that Kafka may have lost. Then the deletion of a published row matters too.
var (
	unpublishedDeletedQuestion = &deletionQuestion{
		text: "Could anything have deleted outbox rows before they were published (with DELETE, " +
			"TRUNCATE or DROP)? Answer no only if you are sure.",
		meaningOfNo: "no unpublished rows were deleted",
	}
	publishedDeletedQuestion = &deletionQuestion{
		text: "Could anything other than the relay have deleted outbox rows from that period, " +
			"published or not? Answer no only if you are sure.",
		meaningOfNo: "only the relay has deleted rows from that period",
	}
)

// riskWithQuestion returns a risk that the operator can rule out by answering q. If the relay has seen unpublished rows
// being deleted from one of the tables since the problem began, the answer is known to be yes. The risk then has no
// question, and only --give-up closes the problem.
func (pr *problemRun) riskWithQuestion(
	ctx context.Context, why string, q *deletionQuestion, tables ...string,
) (lossRisk, error) {
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return lossRisk{}, err
	}

	// The problem begins at the earliest commit time of its rows if that is known, and otherwise when it was opened.
	since := cmp.Or(pr.problem.Rows.From, pr.problem.Since)
	for _, table := range tables {
		if c.EarlyDeletes.In(table, since) {
			return lossRisk{why: why + "; the relay has seen unpublished rows of " + table + " being deleted"}, nil
		}
	}
	return lossRisk{why: why, question: q}, nil
}

// closeProblem tells the relay to dismiss the problem, provided that confirmRisk allows it.
func (pr *problemRun) closeProblem(ctx context.Context, risk lossRisk) error {
	gaveUp, err := pr.confirmRisk(ctx, risk, "resolve the problem")
	if err == nil {
		err = pr.dismiss(ctx, pr.problem.ID)
	}
	pr.result.GaveUp = pr.result.GaveUp || gaveUp && err == nil
	return err
}

// confirmRisk decides whether an action may go ahead despite a risk, and asks the operator where necessary. action
// describes the action for the plan, for example "resolve the problem". The error is nil if the action may go ahead.
// gaveUp is set if the action relies on --give-up. It is set even if the plan is then declined, so check the error too.
//
// The cases form four groups, in this order:
//  1. There is no risk. The operator must only have agreed to some plan for this problem.
//  2. It is too early to check the rows. No flag or answer may override that.
//  3. The operator rules the risk out or accepts it. If the risk has a question, --nothing-deleted comes before
//     --give-up, so that no loss is reported when both are given.
//  4. The risk remains, and the problem stays open.
func (pr *problemRun) confirmRisk(ctx context.Context, risk lossRisk, action string) (gaveUp bool, _ error) {
	switch q := risk.question; {
	// Group 1. A preview has only assumed that its repairs succeeded, so its plan must not say that the rows are in Kafka.
	// With --give-up, its plan says what would happen to rows that Kafka rejects. Without --give-up, it ends here if it
	// has already shown a plan. If it has shown none, there was nothing to repair, and the usual plan is true.
	case risk.isZero() && pr.confirmed:
		return false, nil
	case risk.isZero() && pr.previewsAllSteps() && pr.GiveUp:
		return false, pr.confirm(ctx, "discard any row that Kafka rejects, and %s", action)
	case risk.isZero() && pr.previewsAllSteps() && len(pr.result.Plan) > 0:
		return false, errDryRun
	case risk.isZero():
		return false, pr.confirm(ctx, "%s, because the rows are in Kafka", action)

	// Group 2.
	case risk.whyTooEarly != "":
		return false, staysOpen("the rows cannot be checked yet, because "+risk.whyTooEarly,
			pr.rerunSteps("resolve that cause first")...)

	// Group 3. The operator answers with a flag, or else at the prompt. AnswersNo is true only if a person answers no, so
	// never for a script. That answer needs no further confirmation.
	case q != nil && pr.NothingDeleted:
		pr.printf("Note: %s.", risk.why)
		err := pr.confirm(ctx, "%s, because you have confirmed that %s", action, q.meaningOfNo)
		pr.result.NothingDeleted = err == nil
		return false, err
	case pr.GiveUp:
		return true, pr.confirm(ctx, "discard whatever is missing from Kafka, and %s (%s)", action, risk.why)
	case q != nil && !pr.DryRun && pr.Operator.AnswersNo(ctx, "Note: "+risk.why+".", q.text):
		pr.result.NothingDeleted = true
		return false, nil

	// Group 4. The steps depend on what could still remove the risk.
	case q != nil:
		return false, staysOpen(risk.why,
			pr.fixStep(problem.Finish, "if "+q.meaningOfNo+", resolve the problem with", " --nothing-deleted"),
			pr.giveUpStep("otherwise, restore the deleted rows, or accept that they are lost with"))
	case risk.hasPoisonRows:
		return false, staysOpen(risk.why, pr.correctOrDiscardSteps(correctRowAdvice)...)
	}
	return false, staysOpen(risk.why, pr.giveUpStep("to accept that these rows may be lost, run"))
}

// verifyComparison returns the risk that remains after the comparison r, which was made for the request q. The risk is
// zero if r accounts for every row that q selects. Otherwise it combines up to three risks: rows whose status keeps the
// problem open, rows that could not be compared, and rows that may have been deleted. Only the last can have a
// question, so the result has a question only if that is the sole risk.
func (pr *problemRun) verifyComparison(ctx context.Context, r Comparison, q verify.Request) (lossRisk, error) {
	// Collect the rows whose status keeps the problem open. allowsClosing is true if the row needs no more work, or is
	// tracked elsewhere, as a pending row is in poll mode.
	var open unverifiedRows
	err := r.Each(ctx, func(f verify.Finding) error {
		// A preview leaves out the rows that a real run would have published: a repair can send them, and their topic exists.
		planned := pr.previewsAllSteps() && f.Repairable && !f.NoTopic
		if !planned && !pr.deliveryStateOf(pr.problem.Code, f.Status).allowsClosing() {
			open.add(&f)
		}
		return nil
	})
	if err != nil {
		return lossRisk{}, err
	}

	// Add the rows that could not be compared at all. totals.Incomplete says that there may be such rows.
	// IncompleteReasons describes them, except for deleted rows that the binlog no longer has. deletedRowsRisk covers
	// those. It is needed only for a possible loss (q.Loss) whose rows are not selected by id (q.IDs), because a selected
	// id that is not found is already among the reasons.
	totals := r.Totals()
	risk := open.risk().plus(uncheckedRowsRisk(totals))
	if totals.Incomplete && q.IDs == nil && q.Loss != nil {
		deleted, err := pr.deletedRowsRisk(ctx, r, *q.Loss)
		if err != nil {
			return lossRisk{}, err
		}
		risk = risk.plus(deleted)
	}

	if !risk.isZero() {
		// PrematureReason is set if some rows cannot be classified yet, for example because the relay has halted before them.
		risk.whyTooEarly = cmp.Or(totals.PrematureReason, risk.whyTooEarly)
	}
	return risk, nil
}

// unverifiedRows summarizes the rows whose status keeps a problem open.
type unverifiedRows struct {
	count                          int
	example                        string // describes the first of the rows
	hasPoisonRows, hasInFlightRows bool
}

func (o *unverifiedRows) add(f *verify.Finding) {
	if o.count == 0 {
		o.example = fmt.Sprintf("%s id %s (%s: %s)", f.Table, f.ID, f.Status.Words(), f.Detail)
	}
	o.count++
	// fix has normally tried to publish the rows by now. A row that still has one of these statuses is therefore taken to
	// need a correction.
	o.hasPoisonRows = o.hasPoisonRows ||
		slices.Contains([]verify.Status{verify.Missing, verify.Skipped, verify.Ignored}, f.Status)
	o.hasInFlightRows = o.hasInFlightRows || f.Status == verify.InFlight
}

func (o *unverifiedRows) risk() (risk lossRisk) {
	if o.count > 0 {
		risk.why = fmt.Sprintf("%s may be missing from Kafka, for example %s", quote.Count(o.count, "row"), o.example)
		risk.hasPoisonRows = o.hasPoisonRows
	}
	if o.hasInFlightRows {
		risk.whyTooEarly = "the relay's checkpoint has not reached some of them, due to a stall, a halt or a backlog"
	}
	return risk
}

// uncheckedRowsRisk returns the risk from the rows that a comparison could not examine, such as rows that were
// requested by id and were not found.
func uncheckedRowsRisk(totals *verify.Report) lossRisk {
	if len(totals.IncompleteReasons) == 0 {
		return lossRisk{}
	}
	return lossRisk{why: "some rows cannot be checked: " + strings.Join(totals.IncompleteReasons, "; ")}
}

// maxShownTables is the number of tables that deletedRowsRisk describes individually.
const maxShownTables = 5

// deletedRowsRisk returns the risk that the possible loss l includes rows which are no longer in a table or in the
// binlog. UnverifiedTables lists the tables for which the comparison cannot rule that out, and the risk is zero if
// there are none. Continuous AUTO_INCREMENT ids are one way to rule it out.
func (pr *problemRun) deletedRowsRisk(ctx context.Context, r Comparison, l loss.Loss) (lossRisk, error) {
	gaps, err := r.UnverifiedTables(ctx)
	if err != nil || len(gaps) == 0 {
		return lossRisk{}, err
	}

	// Describe what was checked, and why each table may have lost rows.
	parts := []string{"the rows that are still in the tables are in Kafka, but deleted rows cannot be checked"}
	// If the binlog was read and the loss is about rows that the relay had published, the binlog has covered the rows that
	// were deleted recently. Only older deletions are then in question.
	if since := r.Totals().BinlogSince; !since.IsZero() && l.OfPublishedRows() {
		parts[0] = "all rows written since the binlog began at " + since.Format(time.RFC3339) +
			" are in Kafka, and so are the older rows that are still in the tables; rows that were deleted before that " +
			"time cannot be checked"
	}
	var tables []string
	for i, gap := range gaps {
		tables = append(tables, gap.Table)
		if i < maxShownTables {
			parts = append(parts, "table "+gap.Table+" "+gap.Why)
		}
	}
	if more := len(gaps) - maxShownTables; more > 0 {
		parts = append(parts, "deleted rows cannot be ruled out in "+quote.Count(more, "more table")+" either")
	}
	why := strings.Join(parts, "; ")

	// Choose the question. If the relay's own cleanup may have deleted the rows, there is nothing to ask. If the loss is
	// about records that Kafka once had, the deletion of any row matters. Otherwise, only unpublished rows matter.
	switch i := slices.IndexFunc(gaps, func(g verify.UnverifiedTable) bool { return g.CleanupMayHaveDeleted }); {
	case i >= 0:
		return lossRisk{why: why + "; after_publish deletes the published rows of " + gaps[i].Table}, nil
	case l.OfPublishedRows():
		return pr.riskWithQuestion(ctx, why+"; a rolled-back transaction also leaves a gap in the ids",
			publishedDeletedQuestion, tables...)
	}
	why += "; a rolled-back transaction also leaves a gap in the ids, and the relay itself deletes only rows that it " +
		"has published"
	return pr.riskWithQuestion(ctx, why, unpublishedDeletedQuestion, tables...)
}
