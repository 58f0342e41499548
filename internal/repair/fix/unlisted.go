package fix

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// The list of skipped rows has only the first ids. Of the others it has a trail, so fix searches their table.
//
// For example, rows 1 to 150 are skipped, and the list has 1 to 100. fix compares the span 101 to 150, and publishes
// what Kafka lacks of it. If the ids of the repaired rows have the trail's sum, they are all the skipped ones. UUIDs
// have no span, so that search also meets the junk of earlier incidents, and only the sum tells the two apart.

// maxUnlisted bounds the ids of each kind that a search keeps in memory.
const maxUnlisted = 100_000

// search has the rows that may be a list's unlisted ones.
type search struct {
	absent   []string // Kafka lacks them
	repaired []string // a command has published them
	// unsure rows may be from before the relay's start, changed on purpose, or on their way. They are published only if
	// the trail's sum identifies them, and otherwise keep the problem open.
	unsure []string
	open   openRows // the same

	key       []string // the columns of those ids, as in loss.Rows
	unchecked doubt
	// whole is set if the table has every id of the span, so that no row was deleted.
	whole bool
}

// repairUnlisted publishes the skipped or changed rows whose ids are not stored.
func (in *incident) repairUnlisted(ctx context.Context, n *rowlist.TableRows) (doubt, error) {
	skipped := in.problem.Code == problem.RowsSkipped
	changedWithoutChecksum := !skipped && n.Trail.Sum == 0
	if changedWithoutChecksum || n.Table == "" {
		return doubtOfUnlisted(n), nil
	}

	if err := in.awaitBacklogBriefly(ctx); err != nil {
		return doubt{}, err
	}
	done := in.Operator.ShowProgress("")
	s, err := in.identifyUnlisted(ctx, n)
	done()
	if err != nil || n.Trail.IsOf(s.repaired) {
		return doubt{}, err
	}

	if !skipped && !s.completes(n, s.absent) {
		return doubtOfUnlisted(n), nil
	}

	var found finding
	if len(s.absent) > 0 {
		if !s.completes(n, s.absent) {
			in.say("Note: the relay did not store %s of the skipped rows, so the following may include rows that you "+
				"discarded earlier.",
				quote.Count(n.Unlisted, "id"))
		}
		q := namedRequest(loss.Rows{Table: n.Table, Key: s.key, IDs: loss.NewIDs(s.absent...)})
		q.DetectsChangedRows = skipped
		if found, err = in.repair(ctx, q); err != nil {
			return doubt{}, err
		}
	}

	switch {
	case s.completes(n, found.repaired):
		return doubt{}, nil
	case s.completes(n, s.absent):
		return found.doubt, nil
	}
	rest, err := in.doubtOfSearch(ctx, n, s)
	return found.and(rest), err
}

// completes reports whether ids are exactly the unlisted rows of n, alone or together with the repaired rows.
func (s *search) completes(n *rowlist.TableRows, ids []string) bool {
	return n.Trail.IsOf(ids) || n.Trail.IsOf(ids, s.repaired)
}

// identifyUnlisted searches for the unlisted rows, and counts unsure rows as absent if the trail's sum identifies them.
// The rows that a filtered snapshot has read lie between rows that it has left out, so the filter is tried too.
func (in *incident) identifyUnlisted(ctx context.Context, n *rowlist.TableRows) (*search, error) {
	heldBack := in.status.Stall != nil || in.status.Halt != nil
	s, err := in.searchUnlisted(ctx, n, heldBack, "")
	if err != nil || len(s.unsure) == 0 {
		return s, err
	}

	candidates := slices.Concat(s.absent, s.unsure)
	table, _ := router.ParseTableName(n.Table)
	for _, rule := range in.Config.Tables {
		covers := router.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}.Covers(table, true)
		if covers && rule.Snapshot.Where != "" && !s.completes(n, candidates) {
			selected, err := in.searchUnlisted(ctx, n, heldBack, rule.Snapshot.Where)
			if err != nil {
				return nil, err
			}
			candidates = slices.Concat(s.absent, selected.unsure)
		}
	}
	if s.completes(n, candidates) {
		s.absent, s.open = candidates, openRows{}
	}
	return s, nil
}

// doubtOfSearch says why the skipped rows may be others than those that a search has found absent or repaired.
func (in *incident) doubtOfSearch(ctx context.Context, n *rowlist.TableRows, s *search) (doubt, error) {
	d := s.open.doubt().and(s.unchecked)
	if !d.none() {
		d = d.and(doubtOfUnlisted(n))
	}

	if s.whole {
		return d, nil
	}

	why := "some of the " + quote.Count(n.Unlisted, "skipped row") + " without a stored id may have been deleted"
	deleted, err := in.mayAsk(ctx, why, ofUnpublished, n.Table)
	return d.and(deleted), err
}

// doubtOfUnlisted leaves a list's unlisted rows to the operator, if it has any.
func doubtOfUnlisted(n *rowlist.TableRows) doubt {
	if n.Unlisted == 0 {
		return doubt{}
	}
	return doubt{why: fmt.Sprintf(`the ids of %s are not stored; find the rows with "outbox-relay verify --all", `+
		`then publish them by running verify with --table, --ids, --strict and --repair`, quote.Count(n.Unlisted, "row"))}
}

// searchUnlisted compares the span of a list of skipped rows, or else their table. It is not strict, which would take
// erased rows and those from before the start for missing. heldBack says that the checkpoint may be before the rows.
// where is an optional SQL condition.
func (j *Job) searchUnlisted(ctx context.Context, n *rowlist.TableRows, heldBack bool, where string) (*search, error) {
	table, err := router.ParseTableName(n.Table)
	if err != nil {
		return nil, err
	}
	q := verify.Request{Selection: outboxread.Selection{Table: table}, From: verify.FromTable, ListedStatuses: verify.Statuses()}
	span := n.Trail.Span()
	if q.Where = where; where == "" && !span.IsZero() {
		q.IDs = outboxread.NewIDSelection(loss.Rows{Table: n.Table, IDs: span, Wide: true})
	}

	r, err := j.Source.Compare(ctx, q)
	if err != nil {
		return nil, err
	}
	defer r.Close()

	s := &search{unchecked: doubtOfUnchecked(r.Totals()), whole: !span.IsZero() && r.Totals().Rows == span.Count()}
	ends := []string{strconv.FormatUint(n.Trail.Lowest, 10), strconv.FormatUint(n.Trail.Highest, 10)}
	err = r.Each(ctx, func(f verify.Finding) error {
		if slices.Contains(ends, f.ID) && f.PublishedByRelay { // that id was skipped, so newer rows have the span
			s.whole = false
		}
		isNew := f.Status == verify.InFlight && span.IsZero() && !heldBack
		if !isNew && n.MayBeUnlisted(f.ListedID()) {
			s.add(&f, j.proofOf(problem.RowsSkipped, f.Status))
		}
		return nil
	})
	return s, err
}

func (s *search) add(f *verify.Finding, p proof) {
	keep := func(ids *[]string) {
		if len(*ids) < maxUnlisted {
			*ids, s.key = append(*ids, f.ListedID()), f.Key
		}
	}

	absent := f.Status == verify.Missing || f.Status == verify.Skipped
	switch {
	case byCommand(f):
		keep(&s.repaired)
	case p.closes():
	case absent && len(s.absent) < maxUnlisted:
		keep(&s.absent)
	default:
		keep(&s.unsure)
		s.open.add(f)
	}
}

// repairedUnlisted reports whether commands have published all the unlisted rows of a list. It reads only their span.
func (j *Job) repairedUnlisted(ctx context.Context, n *rowlist.TableRows) bool {
	if n.Trail.Span().IsZero() {
		return false
	}
	s, err := j.searchUnlisted(ctx, n, true, "")
	return err == nil && n.Trail.IsOf(s.repaired)
}
