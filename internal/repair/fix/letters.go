package fix

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/internal/support/quote"
)

// maxLookedUp is how many dead letters are looked up in their tables at once. Kafka has room for that many discards.
const maxLookedUp = 300

// pendingLetters are the pending dead letters of a topic.
type pendingLetters struct {
	publishable, unpublishable int
	first                      []redrive.Entry // at most maxLookedUp
	// latest has, for each row of first, the last dead letter in any state with its id.
	latest map[rowID]redrive.Entry
	// unsure are those of first that have no complete record, and that only an id connects with a delivered row.
	unsure []redrive.Entry
	reused bool // the id of one of first is another row's now
}

func (p pendingLetters) count() int { return p.publishable + p.unpublishable }

func listPending(ctx context.Context, q DeadLetters) (p pendingLetters, err error) {
	p.latest = map[rowID]redrive.Entry{}
	err = q.List(ctx, func(e *redrive.Entry) error {
		id := rowID{e.Table, e.ID}
		last, followed := p.latest[id]
		if followed && !e.Time.Before(last.Time) || !followed && e.State == redrive.Pending && len(p.first) < maxLookedUp {
			p.latest[id] = *e
		}
		switch {
		case e.State != redrive.Pending:
			return nil
		case e.Unpublishable == nil:
			p.publishable++
		default:
			p.unpublishable++
		}
		if len(p.first) < maxLookedUp {
			p.first = append(p.first, *e)
		}
		return nil
	})
	return p, err
}

// rowsOf returns the rows of those dead letters that name theirs.
func rowsOf(letters []redrive.Entry) (rows []loss.Rows) {
	ids := map[string][]string{}
	for _, e := range letters {
		if e.ID != "" {
			ids[e.Table] = append(ids[e.Table], loss.ID(e.ID))
		}
	}
	for _, table := range slices.Sorted(maps.Keys(ids)) {
		rows = append(rows, loss.Rows{Table: table, IDs: loss.NewIDs(ids[table]...)})
	}
	return rows
}

func (in *incident) fixDeadLetters(ctx context.Context) error {
	topics := []string{in.problem.Topic}
	if in.problem.Topic == "" { // the relay has not counted them yet
		var err error
		if topics, err = in.Source.DeadLetterTopics(ctx); err != nil {
			return err
		}
	}
	var errs []error
	for _, topic := range topics {
		errs = append(errs, in.fixLettersOf(ctx, topic))
	}
	if !in.DryRun {
		Recount(ctx, in.Relay, problem.DeadLetters)
	}
	return errors.Join(errs...)
}

func (in *incident) fixLettersOf(ctx context.Context, topic string) error {
	q, err := in.Source.OpenDeadLetters(ctx, topic)
	if err != nil {
		return err
	}
	defer q.Close()
	pending, err := in.discardDelivered(ctx, q)
	if err != nil {
		return err
	}
	if pending, err = in.publishBeforeParked(ctx, q, pending); err != nil {
		return err
	}
	var refused refusal
	if pending.publishable > 0 {
		if refused, err = in.redrive(ctx, q, pending); err != nil {
			return err
		}
		if pending, err = listPending(ctx, q); err != nil {
			return err
		}
	}
	for pending.count() > 0 {
		before := pending.count()
		if pending, err = in.endFirstLetters(ctx, q, pending, refused); err != nil {
			return err
		}
		if pending.count() >= before {
			return staysOpen("new dead letters keep coming", in.againAfter("remove their cause")...)
		}
	}
	return nil
}

// aheadOfParked returns the dead letters that redrive would let a parked one overtake, and the earlier ones of their
// keys.
func aheadOfParked(letters []redrive.Entry) (ahead []redrive.Entry) {
	parked, needed := map[[2]string]bool{}, map[[2]string]bool{} // by topic and key
	for _, e := range slices.Backward(letters) {
		key := [2]string{e.Topic, e.Key}
		needed[key] = needed[key] || e.Unpublishable != nil && parked[key]
		parked[key] = parked[key] || e.Parked()
		if needed[key] {
			ahead = append(ahead, e)
		}
	}
	return ahead
}

// publishBeforeParked keeps the order of parked keys. Their rows without a complete record come first, from the tables.
func (in *incident) publishBeforeParked(
	ctx context.Context, q DeadLetters, pending pendingLetters,
) (left pendingLetters, err error) {
	rows := rowsOf(aheadOfParked(pending.first))
	if len(rows) == 0 {
		return pending, nil
	}
	why, err := in.repairLetters(ctx, rows)
	if err != nil {
		return pending, err
	}
	if left, err = in.discardDelivered(ctx, q); err != nil || why == "" || in.GiveUp {
		return left, err
	}
	return left, staysOpen(why+"; later rows of its key wait for it", in.letterSteps(refusal{})...)
}

// repairLetters publishes the rows of dead letters from their tables.
func (in *incident) repairLetters(ctx context.Context, rows []loss.Rows) (why string, err error) {
	request := namedRequest(rows...)
	request.PastDeadLetters = true
	found, err := in.repair(ctx, request)
	return found.why, err
}

// letterSteps begins with those that the problem lists before fix.
func (in *incident) letterSteps(refused refusal) problem.Steps {
	steps := in.correctOrGiveUp(correctRow)
	if refused.why != "" { // fix would send the dead letter's record again, and not the row
		steps = in.correctOrGiveUp("correct its topic")
	}
	for _, rows := range refused.rows {
		replay := problem.Run(problem.Fix, "or correct the row and publish it with", in.Complete(rows.ReplayCommand()))
		steps = slices.Insert(steps, 1, replay)
	}

	listed := in.problem.Steps
	causes := max(slices.IndexFunc(listed, func(s problem.Step) bool { return s.Kind != problem.Fix })-1, 0)
	return slices.Concat(listed[:causes], steps)
}

// endFirstLetters publishes the rows of pending.first from their tables, which alone have them whole, or gives them
// up. It returns the dead letters that are left.
func (in *incident) endFirstLetters(
	ctx context.Context, q DeadLetters, pending pendingLetters, refused refusal,
) (left pendingLetters, err error) {
	why := refused.why
	if rows := rowsOf(pending.first); why == "" && len(rows) > 0 {
		if why, err = in.repairLetters(ctx, rows); err != nil {
			return pending, err
		}
		if left, err = in.discardDelivered(ctx, q); err != nil || left.count() < pending.count() {
			return left, err
		}
		if len(left.unsure) > 0 && !in.GiveUp {
			return in.discardUnsure(ctx, q, left)
		}
		if left.reused {
			why = cmp.Or(why, "its dead letters have no complete record, and newer rows have taken their ids")
		}
	}
	if !in.GiveUp {
		return pending, staysOpen(cmp.Or(why, "its dead letters have no complete record, and their rows were not found"),
			in.letterSteps(refused)...)
	}
	if err := in.agree(ctx, "give up %s", quote.Count(len(pending.first), "dead letter")); err != nil {
		return pending, err
	}
	in.result.GaveUp = true
	if err := discardLetters(ctx, q, pending.first); err != nil {
		return pending, err
	}
	return listPending(ctx, q)
}

// discardUnsure ends the dead letters of pending.unsure, if the operator says that no unpublished row was deleted.
func (in *incident) discardUnsure(ctx context.Context, q DeadLetters, pending pendingLetters) (pendingLetters, error) {
	var rows []verify.Finding
	for _, e := range pending.unsure {
		rows = append(rows, verify.Finding{Table: e.Table, ID: e.ID})
	}
	d, err := in.doubtOfReuse(ctx, rows)
	if err == nil {
		_, err = in.resolve(ctx, d, "end "+quote.Count(len(rows), "dead letter"))
	}
	if err == nil {
		err = discardLetters(ctx, q, pending.unsure)
	}
	if err != nil {
		return pending, err
	}
	return listPending(ctx, q)
}

// refusal says why Kafka takes no more dead letters, and whose rows those are. The zero value is none.
type refusal struct {
	why  string
	rows []loss.Rows
}

// refusalOf takes the error of a redrive of some dead letters. It returns any other error than a refusal.
func refusalOf(err error, letters []redrive.Entry) (refusal, error) {
	var locations []string
	if rejected, ok := errors.AsType[*redrive.RejectedError](err); ok {
		locations = []string{rejected.Location.String()}
	} else if missing, ok := errors.AsType[*redrive.MissingTopicError](err); ok {
		locations = missing.Locations
	} else {
		return refusal{}, err
	}

	other := func(e redrive.Entry) bool { return !slices.Contains(locations, e.Location.String()) }
	return refusal{err.Error(), rowsOf(slices.DeleteFunc(slices.Clone(letters), other))}, nil
}

func (in *incident) redrive(ctx context.Context, q DeadLetters, pending pendingLetters) (_ refusal, err error) {
	err = in.agree(ctx, "publish %s, after newer rows of their keys", quote.Count(pending.publishable, "dead letter"))
	if err != nil {
		return refusal{}, err
	}
	done := in.Operator.ShowProgress("publishing dead letters")
	result, err := q.Redrive(ctx, func(*redrive.Entry) {})
	done()
	in.notePublished(int64(result.Published), "dead letter")
	if result.Published > 0 && ctx.Err() == nil {
		in.result.Marked += q.MarkRedriven(ctx)
	}
	return refusalOf(err, pending.first)
}

// discardDelivered ends the dead letters whose rows are in their own topics, as after a repair, or after Kafka has
// forgotten the progress of redrive. It returns the others.
func (in *incident) discardDelivered(ctx context.Context, q DeadLetters) (pendingLetters, error) {
	pending, err := listPending(ctx, q)
	for more := err == nil; more; {
		before := pending.count()
		pending, err = in.discardFirstDelivered(ctx, q, pending)
		more = err == nil && before > maxLookedUp && pending.count() < before
	}
	return pending, err
}

func (in *incident) discardFirstDelivered(
	ctx context.Context, q DeadLetters, pending pendingLetters,
) (pendingLetters, error) {
	rows := rowsOf(pending.first)
	if len(rows) == 0 {
		return pending, nil
	}
	request := namedRequest(rows...)
	current := tableRows{}
	request.List, request.Marks, request.Visit = verify.Statuses(), true, current.addRecord
	r, err := in.compare(ctx, request)
	if err != nil {
		return pending, err
	}
	defer r.Close()
	if err := r.Each(ctx, current.addFinding); err != nil {
		return pending, err
	}
	var done []redrive.Entry
	for _, e := range pending.first {
		switch id := (rowID{e.Table, e.ID}); current[id].deliveryOf(&e, new(pending.latest[id])) {
		case delivered:
			done = append(done, e)
		case ofOtherRow:
			pending.reused = true
		case byIDAlone:
			if e.Unpublishable != nil { // any other is published again
				pending.unsure = append(pending.unsure, e)
			}
		case undelivered:
		}
	}
	if len(done) == 0 {
		return pending, nil
	}
	if len(in.result.Plan) == 0 {
		if err := in.agree(ctx, "end %s whose rows Kafka has", quote.Count(len(done), "dead letter")); err != nil {
			return pending, err
		}
	}
	if err := in.mark(ctx, r); err != nil {
		return pending, err
	}
	if err := discardLetters(ctx, q, done); err != nil {
		return pending, err
	}
	return listPending(ctx, q)
}

func discardLetters(ctx context.Context, q DeadLetters, letters []redrive.Entry) error {
	var s redrive.Selection
	for _, e := range letters {
		s.Locations = append(s.Locations, e.Location)
	}
	_, err := q.Discard(ctx, s, false)
	return err
}
