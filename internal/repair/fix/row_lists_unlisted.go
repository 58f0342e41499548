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

// unlistedCandidates has the rows that may be a list's unlisted ones.
type unlistedCandidates struct {
	missing  []string // Kafka lacks them
	repaired []string // a command has published them
	// ambiguous rows may be from before the relay's start, changed on purpose, or on their way. They are published only if
	// the trail's sum identifies them, and otherwise keep the problem open.
	ambiguous  []string
	unverified unverifiedRows // the same

	key       []string // the columns of those ids, as in loss.Rows
	unchecked lossRisk
	// hasEveryID is set if the table has every id of the span, so that no row was deleted.
	hasEveryID bool
}

// publishUnlistedRows publishes the skipped or changed rows whose ids are not stored.
func (pr *problemRun) publishUnlistedRows(ctx context.Context, list *rowlist.TableRows) (lossRisk, error) {
	skipped := pr.problem.Code == problem.RowsSkipped
	changedWithoutChecksum := !skipped && list.Trail.Sum == 0
	if changedWithoutChecksum || list.Table == "" {
		return unlistedRowsRisk(list), nil
	}

	if err := pr.awaitBacklogBriefly(ctx); err != nil {
		return lossRisk{}, err
	}
	done := pr.Operator.ShowProgress("")
	s, err := pr.identifyUnlisted(ctx, list)
	done()
	if err != nil || list.Trail.IsOf(s.repaired) {
		return lossRisk{}, err
	}

	if !skipped && !s.matchesChecksum(list, s.missing) {
		return unlistedRowsRisk(list), nil
	}

	var found comparisonSummary
	if len(s.missing) > 0 {
		if !s.matchesChecksum(list, s.missing) {
			pr.printf("Note: the relay did not store %s of the skipped rows, so the following may include rows that you "+
				"discarded earlier.",
				quote.Count(list.Unlisted, "id"))
		}
		q := requestByIDs(loss.Rows{Table: list.Table, Key: s.key, IDs: loss.NewIDs(s.missing...)})
		q.DetectsChangedRows = skipped
		if found, err = pr.publishAndVerify(ctx, q); err != nil {
			return lossRisk{}, err
		}
	}

	switch {
	case s.matchesChecksum(list, found.repairedIDs):
		return lossRisk{}, nil
	case s.matchesChecksum(list, s.missing):
		return found.lossRisk, nil
	}
	remaining, err := pr.candidatesRisk(ctx, list, s)
	return found.plus(remaining), err
}

// matchesChecksum reports whether ids are exactly the unlisted rows of n, alone or together with the repaired rows.
func (s *unlistedCandidates) matchesChecksum(list *rowlist.TableRows, ids []string) bool {
	return list.Trail.IsOf(ids) || list.Trail.IsOf(ids, s.repaired)
}

// identifyUnlisted searches for the unlisted rows, and counts unsure rows as absent if the trail's sum identifies them.
// The rows that a filtered snapshot has read lie between rows that it has left out, so the filter is tried too.
func (pr *problemRun) identifyUnlisted(ctx context.Context, list *rowlist.TableRows) (*unlistedCandidates, error) {
	checkpointLags := pr.status.Stall != nil || pr.status.Halt != nil
	s, err := pr.searchUnlisted(ctx, list, checkpointLags, "")
	if err != nil || len(s.ambiguous) == 0 {
		return s, err
	}

	candidates := slices.Concat(s.missing, s.ambiguous)
	table, _ := router.ParseTableName(list.Table)
	for _, rule := range pr.Config.Tables {
		covers := router.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}.Covers(table, true)
		if covers && rule.Snapshot.Where != "" && !s.matchesChecksum(list, candidates) {
			selected, err := pr.searchUnlisted(ctx, list, checkpointLags, rule.Snapshot.Where)
			if err != nil {
				return nil, err
			}
			candidates = slices.Concat(s.missing, selected.ambiguous)
		}
	}
	if s.matchesChecksum(list, candidates) {
		s.missing, s.unverified = candidates, unverifiedRows{}
	}
	return s, nil
}

// candidatesRisk says why the skipped rows may be others than those that a search has found absent or repaired.
func (pr *problemRun) candidatesRisk(ctx context.Context, list *rowlist.TableRows, s *unlistedCandidates) (lossRisk, error) {
	risk := s.unverified.risk().plus(s.unchecked)
	if !risk.isZero() {
		risk = risk.plus(unlistedRowsRisk(list))
	}

	if s.hasEveryID {
		return risk, nil
	}

	why := "some of the " + quote.Count(list.Unlisted, "skipped row") + " without a stored id may have been deleted"
	deleted, err := pr.riskWithQuestion(ctx, why, unpublishedDeletedQuestion, list.Table)
	return risk.plus(deleted), err
}

// unlistedRowsRisk leaves a list's unlisted rows to the operator, if it has any.
func unlistedRowsRisk(list *rowlist.TableRows) lossRisk {
	if list.Unlisted == 0 {
		return lossRisk{}
	}
	return lossRisk{why: fmt.Sprintf(`the ids of %s are not stored; find the rows with "outbox-relay verify --all", `+
		`then publish them by running verify with --table, --ids, --strict and --repair`, quote.Count(list.Unlisted, "row"))}
}

// searchUnlisted compares the span of a list of skipped rows, or else their table. It is not strict, which would take
// erased rows and those from before the start for missing. heldBack says that the checkpoint may be before the rows.
// where is an optional SQL condition.
func (j *Job) searchUnlisted(ctx context.Context, list *rowlist.TableRows, checkpointLags bool, where string) (*unlistedCandidates, error) {
	table, err := router.ParseTableName(list.Table)
	if err != nil {
		return nil, err
	}
	q := verify.Request{Selection: outboxread.Selection{Table: table}, From: verify.FromTable, ListedStatuses: verify.Statuses()}
	idRange := list.Trail.Span()
	if q.Where = where; where == "" && !idRange.IsZero() {
		q.IDs = outboxread.NewIDSelection(loss.Rows{Table: list.Table, IDs: idRange, Wide: true})
	}

	r, err := j.Source.Compare(ctx, q)
	if err != nil {
		return nil, err
	}
	defer r.Close()

	s := &unlistedCandidates{unchecked: uncheckedRowsRisk(r.Totals()), hasEveryID: !idRange.IsZero() && r.Totals().Rows == idRange.Count()}
	rangeEnds := []string{strconv.FormatUint(list.Trail.Lowest, 10), strconv.FormatUint(list.Trail.Highest, 10)}
	err = r.Each(ctx, func(f verify.Finding) error {
		if slices.Contains(rangeEnds, f.ID) && f.PublishedByRelay { // that id was skipped, so newer rows have the span
			s.hasEveryID = false
		}
		isNew := f.Status == verify.InFlight && idRange.IsZero() && !checkpointLags
		if !isNew && list.MayBeUnlisted(f.ListedID()) {
			s.add(&f, j.deliveryStateOf(problem.RowsSkipped, f.Status))
		}
		return nil
	})
	return s, err
}

func (s *unlistedCandidates) add(f *verify.Finding, state deliveryState) {
	keep := func(ids *[]string) {
		if len(*ids) < maxUnlisted {
			*ids, s.key = append(*ids, f.ListedID()), f.Key
		}
	}

	isMissing := f.Status == verify.Missing || f.Status == verify.Skipped
	switch {
	case isRepaired(f):
		keep(&s.repaired)
	case state.allowsClosing():
	case isMissing && len(s.missing) < maxUnlisted:
		keep(&s.missing)
	default:
		keep(&s.ambiguous)
		s.unverified.add(f)
	}
}

// unlistedAreRepaired reports whether commands have published all the unlisted rows of a list. It reads only their span.
func (j *Job) unlistedAreRepaired(ctx context.Context, list *rowlist.TableRows) bool {
	if list.Trail.Span().IsZero() {
		return false
	}
	s, err := j.searchUnlisted(ctx, list, true, "")
	return err == nil && list.Trail.IsOf(s.repaired)
}
