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

// A row list stores only its first ids. For the other rows, called unlisted rows, it stores their number, the range of
// their ids and a checksum of the ids. This file finds the unlisted rows by searching their table, and publishes them.
//
// For example, rows 1 to 150 are skipped, and the list stores the ids 1 to 100. fix compares the range 101 to 150 with
// Kafka, and publishes the missing rows. If the ids of the repaired rows match the checksum, they are exactly the
// unlisted rows. UUIDs have no range, so fix then searches the whole table. That search also finds rows which were
// discarded earlier, and only the checksum tells the two groups apart.

// maxUnlisted limits the length of each slice of ids in unlistedCandidates, and so the memory of a search. If an
// unlisted row is left out because of the limit, the checksum does not match.
const maxUnlisted = 100_000

// unlistedCandidates is the result of a search: the ids of the rows that may be a list's unlisted rows. The search has
// examined the rows in unverified, but cannot tell whether they should be in Kafka. It has not examined the rows that
// unchecked is about. The ids are encoded as a list stores them (Finding.ListedID).
type unlistedCandidates struct {
	missing  []string // rows that are missing from Kafka
	repaired []string // rows that fix, replay or verify --repair has published
	// ambiguous has the rows that may be absent from Kafka for a good reason: they may be older than the relay's first
	// start, changed on purpose, or still in flight. They are published only if the checksum identifies them as unlisted
	// rows. Otherwise they keep the problem open.
	ambiguous  []string
	unverified unverifiedRows // a summary of the ambiguous rows, for messages

	key       []string // the columns that the ids come from; nil for the id column
	unchecked lossRisk // set if the search could not examine some rows
	// hasEveryID is set if the table has a row for every id in the range, which shows that no unlisted row was deleted.
	hasEveryID bool
}

// publishUnlistedRows publishes the unlisted rows of a list of skipped or changed rows, and returns the risk that
// remains. A zero lossRisk means that the unlisted rows do not keep the problem open.
//
// Skipped rows were never published, so the missing rows that the search finds are published even if the checksum does
// not match, after a note to the operator. A changed row may have been changed on purpose, so changed rows are
// published only if the checksum identifies them.
func (pr *problemRun) publishUnlistedRows(ctx context.Context, list *rowlist.TableRows) (lossRisk, error) {
	// No search is possible for the list that collects the rows of many tables, which has no table name. Changed rows also
	// need a checksum.
	skipped := pr.problem.Code == problem.RowsSkipped
	changedWithoutChecksum := !skipped && list.Trail.Sum == 0
	if changedWithoutChecksum || list.Table == "" {
		return unlistedRowsRisk(list), nil
	}

	// Search for the rows, once the checkpoint has moved past them. If the repaired rows already match the checksum, there
	// is nothing to do.
	if err := pr.awaitBacklogBriefly(ctx); err != nil {
		return lossRisk{}, err
	}
	done := pr.Operator.ShowProgress("")
	s, err := pr.identifyUnlisted(ctx, list)
	done()
	if err != nil || list.Trail.IsOf(s.repaired) {
		return lossRisk{}, err
	}

	// Changed rows need a matching checksum.
	if !skipped && !s.matchesChecksum(list, s.missing) {
		return unlistedRowsRisk(list), nil
	}

	// Publish the missing rows. DetectsChangedRows makes a corrected row count as missing even if the checkpoint has not
	// moved past its INSERT. publishAndVerify asks the operator, publishes, and compares again. In its result, repairedIDs
	// has the requested rows that are then repaired, and lossRisk is zero if every requested row is accounted for.
	var found comparisonSummary
	if len(s.missing) > 0 {
		if !s.matchesChecksum(list, s.missing) {
			pr.printf("Note: the relay did not store %s of the skipped rows, so the following may include rows that you "+
				"discarded earlier.", quote.Count(list.Unlisted, "id"))
		}
		q := requestByIDs(loss.Rows{Table: list.Table, Key: s.key, IDs: loss.NewIDs(s.missing...)})
		q.DetectsChangedRows = skipped
		if found, err = pr.publishAndVerify(ctx, q); err != nil {
			return lossRisk{}, err
		}
	}

	// If the checksum matches, the search has found exactly the unlisted rows, and the other candidates do not matter.
	switch {
	// All unlisted rows are repaired.
	case s.matchesChecksum(list, found.repairedIDs):
		return lossRisk{}, nil
	// The right rows were found, but not all were verified as repaired, so the risk from publishing them remains.
	case s.matchesChecksum(list, s.missing):
		return found.lossRisk, nil
	}
	// Only skipped rows get here. found.plus combines the risk from publishing with the risk of rows that were not found.
	remaining, err := pr.candidatesRisk(ctx, list, s)
	return found.plus(remaining), err
}

// matchesChecksum reports whether ids are exactly the list's unlisted rows, either alone or together with the rows that
// were already repaired. Both are tried, because an earlier run may have repaired some of the unlisted rows, but the
// repaired rows may also have nothing to do with this list.
func (s *unlistedCandidates) matchesChecksum(list *rowlist.TableRows, ids []string) bool {
	return list.Trail.IsOf(ids) || list.Trail.IsOf(ids, s.repaired)
}

// identifyUnlisted searches for the unlisted rows. If the missing and the ambiguous rows together match the checksum,
// it adds the ambiguous rows to missing, so that they are published, and clears unverified, so that they no longer keep
// the problem open.
func (pr *problemRun) identifyUnlisted(ctx context.Context, list *rowlist.TableRows) (*unlistedCandidates, error) {
	checkpointLags := pr.status.Stall != nil || pr.status.Halt != nil
	s, err := pr.searchUnlisted(ctx, list, checkpointLags, "")
	if err != nil || len(s.ambiguous) == 0 {
		return s, err
	}

	// If a snapshot with snapshot.where has skipped the rows, they lie between rows that the filter has left out, and
	// those are ambiguous too. So also try the checksum with only the ambiguous rows that match the filter.
	candidates := slices.Concat(s.missing, s.ambiguous)
	table, _ := router.ParseTableName(list.Table)
	for _, rule := range pr.Config.Tables {
		// A rule's table name may be a pattern.
		const foldCase = true
		covers := router.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}.Covers(table, foldCase)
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

// candidatesRisk returns the risk that remains if the rows that a search has found do not match the checksum. Some
// skipped rows may then be among the ambiguous or unchecked rows, or may have been deleted.
//
// Unless hasEveryID rules out a deletion, the risk has a question with which the operator can rule it out. The question
// is left out if the relay has seen unpublished rows being deleted (riskWithQuestion), or if there is another risk that
// the answer would not remove (plus).
func (pr *problemRun) candidatesRisk(
	ctx context.Context, list *rowlist.TableRows, s *unlistedCandidates,
) (lossRisk, error) {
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

// unlistedRowsRisk returns a risk that tells the operator how to find and publish the unlisted rows by hand. The risk
// is zero if the list has no unlisted rows.
func unlistedRowsRisk(list *rowlist.TableRows) lossRisk {
	if list.Unlisted == 0 {
		return lossRisk{}
	}
	return lossRisk{why: fmt.Sprintf(`the ids of %s are not stored; find the rows with "outbox-relay verify --all", `+
		`then publish them by running verify with --table, --ids, --strict and --repair`, quote.Count(list.Unlisted, "row"))}
}

// searchUnlisted compares the list's id range with Kafka, or the whole table if there is no range. If where is not
// empty, it compares the rows that match this SQL condition instead. checkpointLags means that the checkpoint may not
// have reached the unlisted rows yet, as during a halt or a stall.
//
// The comparison is not strict. A strict comparison would report erased rows, and rows from before the relay's first
// start, as missing. The later request that publishes the chosen rows (requestByIDs) is strict.
func (j *Job) searchUnlisted(
	ctx context.Context, list *rowlist.TableRows, checkpointLags bool, where string,
) (*unlistedCandidates, error) {
	table, err := router.ParseTableName(list.Table)
	if err != nil {
		return nil, err
	}

	q := verify.Request{
		Table: table, From: verify.FromTable, ListedStatuses: verify.Statuses(),
	}
	idRange := list.Trail.Span()
	// Wide says that the range may include ids which were never on the list.
	if q.Where = where; where == "" && !idRange.IsZero() {
		q.IDs = outboxread.NewIDSelection(loss.Rows{Table: list.Table, IDs: idRange, Wide: true})
	}

	r, err := j.Source.Compare(ctx, q)
	if err != nil {
		return nil, err
	}
	defer r.Close()

	s := &unlistedCandidates{
		unchecked: uncheckedRowsRisk(r.Totals()), hasEveryID: !idRange.IsZero() && r.Totals().Rows == idRange.Count(),
	}
	rangeEnds := []string{strconv.FormatUint(list.Trail.Lowest, 10), strconv.FormatUint(list.Trail.Highest, 10)}
	err = r.Each(ctx, func(finding verify.Finding) error {
		// The ids at both ends of the range are known to have been skipped. If the relay has published one of them, newer
		// rows have reused the range, and a complete range proves nothing.
		if slices.Contains(rangeEnds, finding.ID) && finding.PublishedByRelay {
			s.hasEveryID = false
		}

		// In a search of the whole table, a row that is in flight is simply a new row, unless the checkpoint lags.
		// deliveryStateOf says whether a row's status needs work. It is asked as for skipped rows, whatever the kind of list.
		isNew := finding.Status == verify.InFlight && idRange.IsZero() && !checkpointLags
		if !isNew && list.MayBeUnlisted(finding.ListedID()) {
			s.add(&finding, j.deliveryStateOf(problem.RowsSkipped, finding.Status))
		}
		return nil
	})
	return s, err
}

// add files a row under repaired, missing or ambiguous. A delivered row is repaired only if the relay has not published
// it in the normal way, because such a row may be a newer one that has reused the id. add ignores a row that needs no
// work here (allowsClosing), because its delivery is complete or is tracked elsewhere. Once missing is full, further
// missing rows count as ambiguous, so that they keep the problem open.
func (s *unlistedCandidates) add(finding *verify.Finding, state deliveryState) {
	keep := func(ids *[]string) {
		if len(*ids) < maxUnlisted {
			*ids, s.key = append(*ids, finding.ListedID()), finding.Key
		}
	}

	isMissing := finding.Status == verify.Missing || finding.Status == verify.Skipped
	switch {
	case isRepaired(finding):
		keep(&s.repaired)
	case state.allowsClosing():
	case isMissing && len(s.missing) < maxUnlisted:
		keep(&s.missing)
	default:
		keep(&s.ambiguous)
		s.unverified.add(finding)
	}
}

// unlistedAreRepaired reports whether the repaired rows in the list's id range match the checksum. It returns false for
// a list without a range, instead of reading the whole table. It also returns false after an error, because its caller
// only closes lists as a side effect of other work.
func (j *Job) unlistedAreRepaired(ctx context.Context, list *rowlist.TableRows) bool {
	if list.Trail.Span().IsZero() {
		return false
	}
	const checkpointLags = true // it has no effect, because the list has a range
	s, err := j.searchUnlisted(ctx, list, checkpointLags, "")
	return err == nil && list.Trail.IsOf(s.repaired)
}
