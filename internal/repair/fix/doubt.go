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

// doubt says why Kafka may lack rows although fix has done what it can. The zero value is none.
type doubt struct {
	why string
	// ifDeleted is set if only a deletion could hide a row, so that the operator's answer ends the doubt.
	ifDeleted *question
	// poison is set if rows are still in their tables, but cannot be published as they are.
	poison bool
	// premature says why it is too early to give up, or is empty.
	premature string
}

func (d doubt) none() bool { return d.why == "" }

// and adds another doubt. An answer ends the sum only if it would end both.
func (d doubt) and(other doubt) doubt {
	if d.none() || other.none() {
		return cmp.Or(d, other)
	}

	d.why += "; " + other.why
	d.poison = d.poison || other.poison
	d.premature = cmp.Or(d.premature, other.premature)
	if d.ifDeleted != other.ifDeleted {
		d.ifDeleted = nil
	}
	return d
}

// question asks whether the rows in doubt can have been deleted.
type question struct {
	text string
	no   string // what the answer "no" states
}

var (
	ofUnpublished = &question{
		text: "Could anything have deleted outbox rows before they were published (with DELETE, " +
			"TRUNCATE or DROP)? Answer no only if you are sure.",
		no: "no unpublished rows were deleted",
	}
	ofPublished = &question{
		text: "Could anything other than the relay have deleted outbox rows from that period, " +
			"published or not? Answer no only if you are sure.",
		no: "only the relay has deleted rows from that period",
	}
)

// mayAsk returns q, unless the relay has seen the answer for one of some tables.
func (in *incident) mayAsk(ctx context.Context, why string, q *question, tables ...string) (doubt, error) {
	c, err := in.Source.Checkpoint(ctx)
	if err != nil {
		return doubt{}, err
	}
	since := cmp.Or(in.problem.Rows.From, in.problem.Since)
	for _, table := range tables {
		if c.EarlyDeletes.In(table, since) {
			return doubt{why: why + "; the relay has seen unpublished rows of " + table + " being deleted"}, nil
		}
	}
	return doubt{why: why, ifDeleted: q}, nil
}

// conclude closes the problem, if there is no doubt or the operator ends it.
func (in *incident) conclude(ctx context.Context, d doubt) error {
	gaveUp, err := in.resolve(ctx, d, "resolve the problem")
	if err == nil {
		err = in.dismiss(ctx, in.problem.ID)
	}
	in.result.GaveUp = in.result.GaveUp || gaveUp && err == nil
	return err
}

// resolve returns nil if an action may go ahead in spite of a doubt. Only --give-up abandons rows.
func (in *incident) resolve(ctx context.Context, d doubt, action string) (gaveUp bool, _ error) {
	switch q := d.ifDeleted; {
	case d.none() && in.consented:
		return false, nil
	case d.none() && in.previewsAllSteps() && in.GiveUp:
		return false, in.agree(ctx, "discard any row that Kafka rejects, and %s", action)
	case d.none() && in.previewsAllSteps() && len(in.result.Plan) > 0:
		return false, errDryRun
	case d.none():
		return false, in.agree(ctx, "%s, because the rows are in Kafka", action)
	case d.premature != "":
		return false, staysOpen("the rows cannot be checked yet, because "+d.premature,
			in.againAfter("resolve that cause first")...)
	case q != nil && in.NothingDeleted:
		in.say("Note: %s.", d.why)
		err := in.agree(ctx, "%s, because you have confirmed that %s", action, q.no)
		in.result.NothingDeleted = err == nil
		return false, err
	case in.GiveUp:
		return true, in.agree(ctx, "discard whatever is missing from Kafka, and %s (%s)", action, d.why)
	case q != nil && !in.DryRun && in.Operator.Denies(ctx, "Note: "+d.why+".", q.text):
		in.result.NothingDeleted = true
		return false, nil
	case q != nil:
		return false, staysOpen(d.why,
			in.step(problem.Finish, "if "+q.no+", resolve the problem with", " --nothing-deleted"),
			in.giveUpStep("otherwise, restore the deleted rows, or accept that they are lost with"))
	case d.poison:
		return false, staysOpen(d.why, in.correctOrGiveUp(correctRow)...)
	}
	return false, staysOpen(d.why, in.giveUpStep("to accept that these rows may be lost, run"))
}

// doubtOf says why a comparison does not prove that Kafka has all rows of its request.
func (in *incident) doubtOf(ctx context.Context, r Comparison, q verify.Request) (doubt, error) {
	var open openRows
	err := r.Each(ctx, func(f verify.Finding) error {
		planned := in.previewsAllSteps() && f.Repairable && !f.NoTopic
		if !planned && !in.proofOf(in.problem.Code, f.Status).closes() {
			open.add(&f)
		}
		return nil
	})
	if err != nil {
		return doubt{}, err
	}

	t := r.Totals()
	d := open.doubt().and(doubtOfUnchecked(t))
	if t.Incomplete && q.IDs == nil && q.Loss != nil {
		deleted, err := in.doubtOfDeleted(ctx, r, *q.Loss)
		if err != nil {
			return doubt{}, err
		}
		d = d.and(deleted)
	}

	if !d.none() {
		d.premature = cmp.Or(t.PrematureReason, d.premature)
	}
	return d, nil
}

// openRows sums up the rows whose statuses keep a problem open.
type openRows struct {
	count         int
	first         string
	poison, early bool
}

func (o *openRows) add(f *verify.Finding) {
	if o.count == 0 {
		o.first = fmt.Sprintf("%s id %s (%s: %s)", f.Table, f.ID, f.Status.Words(), f.Detail)
	}
	o.count++
	o.poison = o.poison || slices.Contains([]verify.Status{verify.Missing, verify.Skipped, verify.Ignored}, f.Status)
	o.early = o.early || f.Status == verify.InFlight
}

func (o *openRows) doubt() (d doubt) {
	if o.count > 0 {
		d.why = fmt.Sprintf("%s may be missing from Kafka, for example %s", quote.Count(o.count, "row"), o.first)
		d.poison = o.poison
	}
	if o.early {
		d.premature = "the relay's checkpoint has not reached some of them, due to a stall, a halt or a backlog"
	}
	return d
}

// doubtOfUnchecked covers the named rows that were not found, among others.
func doubtOfUnchecked(t *verify.Report) doubt {
	if len(t.IncompleteReasons) == 0 {
		return doubt{}
	}
	return doubt{why: "some rows cannot be checked: " + strings.Join(t.IncompleteReasons, "; ")}
}

// shownTables is how many tables a doubt about deleted rows describes.
const shownTables = 5

// doubtOfDeleted returns the doubt about the rows of a loss that are in neither a table nor the binlog.
func (in *incident) doubtOfDeleted(ctx context.Context, r Comparison, l loss.Loss) (doubt, error) {
	gaps, err := r.UnverifiedTables(ctx)
	if err != nil || len(gaps) == 0 {
		return doubt{}, err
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
		if i < shownTables {
			parts = append(parts, "table "+gap.Table+" "+gap.Why)
		}
	}
	if more := len(gaps) - shownTables; more > 0 {
		parts = append(parts, "deleted rows cannot be ruled out in "+quote.Count(more, "more table")+" either")
	}
	why := strings.Join(parts, "; ")
	switch i := slices.IndexFunc(gaps, func(g verify.UnverifiedTable) bool { return g.CleanupMayHaveDeleted }); {
	case i >= 0:
		return doubt{why: why + "; after_publish deletes the published rows of " + gaps[i].Table}, nil
	case l.OfPublishedRows():
		return in.mayAsk(ctx, why+"; a rolled-back transaction also leaves a gap in the ids", ofPublished, tables...)
	}
	why += "; a rolled-back transaction also leaves a gap in the ids, and the relay itself deletes only rows that it " +
		"has published"
	return in.mayAsk(ctx, why, ofUnpublished, tables...)
}
