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

// lossRisk says why Kafka may lack rows although fix has done what it can. The zero value is none.
type lossRisk struct {
	why string
	// question is set if only a deletion could hide a row, so that the operator's answer ends the doubt.
	question *deletionQuestion
	// hasPoisonRows is set if rows are still in their tables, but cannot be published as they are.
	hasPoisonRows bool
	// whyTooEarly says why it is too early to give up, or is empty.
	whyTooEarly string
}

func (risk lossRisk) isZero() bool { return risk.why == "" }

// plus adds another doubt. An answer ends the sum only if it would end both.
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

// deletionQuestion asks whether the rows in doubt can have been deleted.
type deletionQuestion struct {
	text        string
	meaningOfNo string // what the answer "no" states
}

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

// riskWithQuestion returns q, unless the relay has seen the answer for one of some tables.
func (pr *problemRun) riskWithQuestion(ctx context.Context, why string, q *deletionQuestion, tables ...string) (lossRisk, error) {
	c, err := pr.Source.Checkpoint(ctx)
	if err != nil {
		return lossRisk{}, err
	}
	since := cmp.Or(pr.problem.Rows.From, pr.problem.Since)
	for _, table := range tables {
		if c.EarlyDeletes.In(table, since) {
			return lossRisk{why: why + "; the relay has seen unpublished rows of " + table + " being deleted"}, nil
		}
	}
	return lossRisk{why: why, question: q}, nil
}

// closeProblem closes the problem, if there is no doubt or the operator ends it.
func (pr *problemRun) closeProblem(ctx context.Context, risk lossRisk) error {
	gaveUp, err := pr.confirmRisk(ctx, risk, "resolve the problem")
	if err == nil {
		err = pr.dismiss(ctx, pr.problem.ID)
	}
	pr.result.GaveUp = pr.result.GaveUp || gaveUp && err == nil
	return err
}

// confirmRisk returns nil if an action may go ahead in spite of a doubt. Only --give-up abandons rows.
func (pr *problemRun) confirmRisk(ctx context.Context, risk lossRisk, action string) (gaveUp bool, _ error) {
	switch q := risk.question; {
	case risk.isZero() && pr.confirmed:
		return false, nil
	case risk.isZero() && pr.previewsAllSteps() && pr.GiveUp:
		return false, pr.confirm(ctx, "discard any row that Kafka rejects, and %s", action)
	case risk.isZero() && pr.previewsAllSteps() && len(pr.result.Plan) > 0:
		return false, errDryRun
	case risk.isZero():
		return false, pr.confirm(ctx, "%s, because the rows are in Kafka", action)
	case risk.whyTooEarly != "":
		return false, staysOpen("the rows cannot be checked yet, because "+risk.whyTooEarly,
			pr.rerunSteps("resolve that cause first")...)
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
	case q != nil:
		return false, staysOpen(risk.why,
			pr.fixStep(problem.Finish, "if "+q.meaningOfNo+", resolve the problem with", " --nothing-deleted"),
			pr.giveUpStep("otherwise, restore the deleted rows, or accept that they are lost with"))
	case risk.hasPoisonRows:
		return false, staysOpen(risk.why, pr.correctOrDiscardSteps(correctRowAdvice)...)
	}
	return false, staysOpen(risk.why, pr.giveUpStep("to accept that these rows may be lost, run"))
}

// verifyComparison says why a comparison does not prove that Kafka has all rows of its request.
func (pr *problemRun) verifyComparison(ctx context.Context, r Comparison, q verify.Request) (lossRisk, error) {
	var open unverifiedRows
	err := r.Each(ctx, func(f verify.Finding) error {
		planned := pr.previewsAllSteps() && f.Repairable && !f.NoTopic
		if !planned && !pr.deliveryStateOf(pr.problem.Code, f.Status).allowsClosing() {
			open.add(&f)
		}
		return nil
	})
	if err != nil {
		return lossRisk{}, err
	}

	t := r.Totals()
	risk := open.risk().plus(uncheckedRowsRisk(t))
	if t.Incomplete && q.IDs == nil && q.Loss != nil {
		deleted, err := pr.deletedRowsRisk(ctx, r, *q.Loss)
		if err != nil {
			return lossRisk{}, err
		}
		risk = risk.plus(deleted)
	}

	if !risk.isZero() {
		risk.whyTooEarly = cmp.Or(t.PrematureReason, risk.whyTooEarly)
	}
	return risk, nil
}

// unverifiedRows sums up the rows whose statuses keep a problem open.
type unverifiedRows struct {
	count                          int
	example                        string
	hasPoisonRows, hasInFlightRows bool
}

func (o *unverifiedRows) add(f *verify.Finding) {
	if o.count == 0 {
		o.example = fmt.Sprintf("%s id %s (%s: %s)", f.Table, f.ID, f.Status.Words(), f.Detail)
	}
	o.count++
	o.hasPoisonRows = o.hasPoisonRows || slices.Contains([]verify.Status{verify.Missing, verify.Skipped, verify.Ignored}, f.Status)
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

// uncheckedRowsRisk covers the named rows that were not found, among others.
func uncheckedRowsRisk(t *verify.Report) lossRisk {
	if len(t.IncompleteReasons) == 0 {
		return lossRisk{}
	}
	return lossRisk{why: "some rows cannot be checked: " + strings.Join(t.IncompleteReasons, "; ")}
}

// maxShownTables is how many tables a doubt about deleted rows describes.
const maxShownTables = 5

// deletedRowsRisk returns the doubt about the rows of a loss that are in neither a table nor the binlog.
func (pr *problemRun) deletedRowsRisk(ctx context.Context, r Comparison, l loss.Loss) (lossRisk, error) {
	gaps, err := r.UnverifiedTables(ctx)
	if err != nil || len(gaps) == 0 {
		return lossRisk{}, err
	}
	parts := []string{"the rows that are still in the tables are in Kafka, but deleted rows cannot be checked"}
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
	switch i := slices.IndexFunc(gaps, func(g verify.UnverifiedTable) bool { return g.CleanupMayHaveDeleted }); {
	case i >= 0:
		return lossRisk{why: why + "; after_publish deletes the published rows of " + gaps[i].Table}, nil
	case l.OfPublishedRows():
		return pr.riskWithQuestion(ctx, why+"; a rolled-back transaction also leaves a gap in the ids", publishedDeletedQuestion, tables...)
	}
	why += "; a rolled-back transaction also leaves a gap in the ids, and the relay itself deletes only rows that it " +
		"has published"
	return pr.riskWithQuestion(ctx, why, unpublishedDeletedQuestion, tables...)
}
