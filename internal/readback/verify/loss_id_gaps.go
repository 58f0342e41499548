package verify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Before fix resolves a possible loss, it must know that every row of the loss was compared with Kafka. A row that was
// deleted from its table, and that the binlog no longer has, cannot be compared or even seen. Only the AUTO_INCREMENT
// ids can show that there is no such row. This file collects and checks the ids in four steps:
//  1. loadCounters reads each table's next id, before any row is read.
//  2. autoIncrementIDs.add receives each row that is read, from a table or from the binlog.
//  3. trackPublishedBeforeLoss receives the rows for which a record was found, and notes those from before the loss.
//  4. After the comparison, fix calls Report.UnverifiedTables.
//
// For example, if the rows 1 to 99 were read and the table's next id is 100, no row is unaccounted for. If 17 is
// absent, that row may have been deleted unpublished. The table must also have a row from before the loss, because a
// TRUNCATE during the loss would have removed rows and restarted the ids without leaving an id gap.
//
// "The loss" is Request.Loss. If its From is at or before the Unix epoch, its start is unknown.

const (
	maxIDRanges    = 100_000 // limits the memory for the ids of one table
	maxShownIDGaps = 8       // limits the id gaps that a message lists
)

// UnverifiedTable describes a table that may have had rows which the comparison could not see.
type UnverifiedTable struct {
	Table string // the table's name, or the table pattern of a rule
	// Why completes a sentence that starts with the table's name, such as "is missing the ids 17,34".
	Why string
	// CleanupMayHaveDeleted is set if the relay's own after_publish may have deleted the unseen rows.
	CleanupMayHaveDeleted bool
}

// autoIncrementIDs collects the AUTO_INCREMENT ids of one table's rows, as they are read from the table and the binlog.
type autoIncrementIDs struct {
	outboxread.AutoIncrement // the column, and the table's next id before the rows were read

	ranges        []loss.IDRange // the ids that were read
	tooManyRanges bool           // there are too many id gaps to keep, so ranges is incomplete

	lowest       uint64 // the lowest id that was read from the table; 0 if there is none
	lowestMicros int64  // the time of the row with that id
	// idOneCommitMicros is the commit time of the first INSERT with id 1, or 0 if the binlog has no such INSERT.
	idOneCommitMicros int64
	// highestBeforeLoss is the highest id of a row in the table that the relay published before the loss began, or 0.
	highestBeforeLoss uint64
	// highestLongBeforeLoss is the same for rows that were published more than an hour before the loss. Ids are assigned
	// before the commit, so a lower id can commit later, but it is assumed not to commit an hour later.
	highestLongBeforeLoss uint64
}

// loadCounters reads the next AUTO_INCREMENT id of each table, if the request is for a possible loss that does not list
// its rows. It must be called before any row is read, so that the read includes every existing row with a lower id.
func (ts *tableSet) loadCounters(ctx context.Context) error {
	if !ts.isForLossWithoutIDs() {
		return nil
	}

	counters, err := ts.Rows.AutoIncrements(ctx)
	if err != nil {
		return err
	}

	for name, counter := range counters {
		ts.list[ts.numberOf(name)].autoIncrement = &autoIncrementIDs{AutoIncrement: counter}
	}

	return backoff.Sleep(ctx, outboxread.CommitDelay) // lets the transactions that took the last ids commit
}

// add remembers the id of a row and returns that id, or 0 if the row has none.
func (s *autoIncrementIDs) add(row *outboxread.Row) uint64 {
	id := row.Integer(s.Column)
	if id == 1 && row.FromBinlog {
		s.idOneCommitMicros = cmp.Or(s.idOneCommitMicros, row.Micros)
	}
	if id == 0 || s.tooManyRanges {
		return id
	}

	if !row.FromBinlog && (s.lowest == 0 || id < s.lowest) {
		s.lowest, s.lowestMicros = id, row.Micros
	}

	// Rows mostly arrive in the order of their ids, so the last range can usually be extended.
	if n := len(s.ranges); n > 0 && s.ranges[n-1].Last+1 == id {
		s.ranges[n-1].Last = id
		return id
	}

	// Otherwise start a new range, and merge the ranges when there are too many.
	s.ranges = append(s.ranges, loss.IDRange{First: id, Last: id})
	if len(s.ranges) >= 2*maxIDRanges {
		s.ranges = loss.NewIDRanges(s.ranges).Spans
		s.tooManyRanges = len(s.ranges) > maxIDRanges
	}
	return id
}

// trackPublishedBeforeLoss updates highestBeforeLoss and highestLongBeforeLoss for the row e, which equals record. It
// goes by the record's timestamp, because the application may write the row's own time in any time zone.
func (ts *tableSet) trackPublishedBeforeLoss(e, record *entry) {
	t := ts.list[e.table]
	// Ignore the row if its table's ids are not being collected, or if the record cannot show that the row precedes the
	// loss: the rule takes the timestamp from a column, the record has no id and may be an equal row's, or a replay or a
	// repair published it. A row whose INSERT was read (commitMillis is set) does not precede the loss either, because the
	// binlog is read from the start of the loss.
	if t.autoIncrement == nil || t.ruleSetsTime || e.commitMillis > 0 || !e.ids.has(hasID) ||
		!record.provenance.has(wasPublishedByRelay) {
		return
	}

	// The margins are a second (roundingMillis) for a time without fractions, and an hour (lookBackMargin).
	s, began := t.autoIncrement, ts.request.Loss.From
	if record.kafkaMillis > 0 && record.kafkaMillis < began.UnixMilli()+roundingMillis {
		s.highestBeforeLoss = max(s.highestBeforeLoss, e.rowSerial)
	}
	if record.kafkaMillis > 0 && record.kafkaMillis < began.Add(-lookBackMargin).UnixMilli() {
		s.highestLongBeforeLoss = max(s.highestLongBeforeLoss, e.rowSerial)
	}
}

// describeIDGaps describes the ids that no row has, starting at from and ending before the table's next id. It returns
// "" if there are none. Ids below highestBeforeLoss are only counted, and the higher ids are listed.
func (s *autoIncrementIDs) describeIDGaps(from uint64) string {
	if s.tooManyRanges {
		return "is missing too many ids to list"
	}

	// Absent returns the ids of a range that were not read. The range includes both ends, and is empty if First > Last.
	read := loss.NewIDRanges(s.ranges)
	earlier := read.Absent(loss.IDRange{First: from, Last: s.highestBeforeLoss}).Count()
	gaps := read.Absent(loss.IDRange{First: max(from, s.highestBeforeLoss), Last: s.Next - 1})

	var parts []string
	switch {
	case len(gaps.Spans) > maxShownIDGaps:
		last := loss.IDs{Spans: gaps.Spans[len(gaps.Spans)-maxShownIDGaps:]}
		parts = append(parts, fmt.Sprintf("%d ids, the last of them %s", gaps.Count(), last))
	case !gaps.IsZero():
		parts = append(parts, fmt.Sprintf("the %s %s", quote.Plural(gaps.Count(), "id", "ids"), gaps))
	}
	if earlier > 0 {
		parts = append(parts, quote.Count(earlier, "id")+
			" from just before the loss, which an open transaction may have been using")
	}

	if len(parts) == 0 {
		return ""
	}
	return "is missing " + strings.Join(parts, ", and ")
}

// UnverifiedTables returns the tables of Request.Loss that may have had rows which are now in neither the table nor the
// binlog. Call it only if the report is Incomplete, which means that some selected rows could not be examined. It
// examines only one cause of that, deleted rows. The caller must check Report.IncompleteReasons for the other causes.
func (r *Report) UnverifiedTables(ctx context.Context) (gaps []UnverifiedTable, _ error) {
	run, l := r.run, *r.run.request.Loss

	// If the binlog has every row that Kafka may have lost, deleted rows were compared too, and the ids do not matter. The
	// binlog has those rows if the records that survived a truncation show it, or if it reaches back further than the
	// topics' retention. This shortcut does not apply if the relay polls, or if an open loss may include rows that the
	// relay never read.
	withinBinlog := r.survivingRecords.lossBeganWithinBinlog() || run.binlogOutlastsRetention(ctx, l)
	if withinBinlog && !run.isPolling() && !slices.ContainsFunc(run.losses, mayIncludeUnreadRows) {
		return nil, nil
	}

	// Report each table or pattern of the rules that no existing table matches.
	for _, rule := range run.Rows.Router.Tables() {
		exists := func(t outboxread.Table) bool { return rule.Covers(router.TableName(t.Name), run.Rows.FoldCase) }
		if !slices.ContainsFunc(run.Rows.Tables, exists) {
			gaps = append(gaps, UnverifiedTable{Table: rule.String(),
				Why: "does not exist, so it may have been dropped with its rows"})
		}
	}

	tables := slices.DeleteFunc(slices.Clone(run.Rows.Tables), func(t outboxread.Table) bool {
		return !lossIncludesTable(l, router.TableName(t.Name))
	})

	// since is the time from which every row must be accounted for. It is l.From, except for a loss of published rows
	// without a known start, as when a topic was re-created. Such a loss includes every row since the relay's first start.
	// firstStart returns zero if that time is unknown too.
	since := l.From
	if since.Unix() <= 0 && l.OfPublishedRows() {
		since = run.builder.firstStart()
		var err error
		if tables, err = run.tablesNotFullyInBinlog(ctx, tables, since); err != nil {
			return nil, err
		}
	}

	for i := range tables {
		t := &tables[i]
		s := run.tables.list[run.tables.numberOf(t.Name)].autoIncrement
		hasRow := func(id uint64) (bool, error) { return run.Rows.HasRow(ctx, t, s.Column, id) }
		why, complete, err := explainUnverified(s, l, since, hasRow)
		if err != nil {
			return nil, err
		}

		// after_publish does not delete rows that were never published, or that the audit has yet to check (loss.Unaudited).
		// So it cannot have deleted the rows of such a loss. Nor has it deleted any row if no id is absent (complete).
		deletes := l.OfPublishedRows() && l.Reason != loss.Unaudited && t.MayHaveDeleted(since)
		if why != "" {
			gaps = append(gaps, UnverifiedTable{Table: router.TableName(t.Name).String(), Why: why,
				CleanupMayHaveDeleted: deletes && !complete})
		}
	}
	return gaps, nil
}

// explainUnverified returns UnverifiedTable.Why for a table whose ids are s, or "" if the ids prove that all of its
// rows from the time since onward were read. s is nil for a table without an AUTO_INCREMENT key. hasRow looks an id up
// in the table. complete is set if it is certain that no id is absent. It can be set although why is not empty: all ids
// from 1 on were read, but no row from before the loss rules out a TRUNCATE.
//
// The result is "" under two conditions: the table has a row from before the loss, and every id from a starting id up
// to the table's next id was read. The first case that fits chooses the starting id:
//  1. A row was published more than an hour before the loss. The check starts at the highest such id.
//  2. The lowest id that was read from the table is 1. The check starts there.
//  3. The table has the row just before the lowest id that was read. That row is from before the loss, so the check
//     starts after it.
//  4. The table does not have that row. The check normally starts at that row's id, which is then an id gap unless the
//     binlog had the row.
//
// The comparison selects the rows since the start of the loss, so older rows may be in the table although they were not
// read. For example, the rows 50 to 99 were read from the table, the next id is 100, and case 1 does not fit. If the
// table has row 49, the result is "". If row 49 was deleted, it may have been part of the loss, so the table is
// reported.
func explainUnverified(
	s *autoIncrementIDs, l loss.Loss, since time.Time, hasRow func(id uint64) (bool, error),
) (why string, complete bool, err error) {
	if s == nil {
		return "has no AUTO_INCREMENT key that would reveal deleted rows", false, nil
	}

	// first is the lowest id that was read from the table, or the next id if no row was read. from is the starting id, and
	// its initial value is that of cases 1, 2 and 4. In case 1, it is first-1 if that is the higher id.
	first := cmp.Or(s.lowest, s.Next)
	from, hasRowBeforeLoss := max(s.highestLongBeforeLoss, first-1, 1), s.highestBeforeLoss > 0
	switch {
	case s.highestLongBeforeLoss > 0: // both are already known
	case first == 1: // the row with id 1 counts if its time is before the loss in every time zone
		hasRowBeforeLoss = hasRowBeforeLoss ||
			s.lowestMicros > 0 && s.lowestMicros < since.Add(-maxZoneDifference).UnixMicro()
	default: // if the preceding row exists, it was not read because it is older than the loss in every time zone
		hasOlderRow, err := hasRow(first - 1)
		if err != nil {
			return "", false, err
		}
		switch {
		case hasOlderRow:
			from, hasRowBeforeLoss = first, true
		// The loss is about rows that the relay may never have read. Without a row from before the loss, the table is
		// reported below in any case, so this only limits the ids that the message lists.
		case !l.OfPublishedRows() && !hasRowBeforeLoss:
			from = first // the rows before it were probably published, and then deleted
		case l.From.Unix() <= 0: // the loss has no known start, so every id matters
			from = 1
		}
	}

	idGaps := s.describeIDGaps(from)
	const noEarlierRow = "has no row that is known to be from before the loss"
	switch {
	case hasRowBeforeLoss:
		return idGaps, idGaps == "", nil
	case idGaps == "":
		return noEarlierRow, from == 1, nil
	}
	return idGaps + ", and " + noEarlierRow, false, nil
}

// tablesNotFullyInBinlog returns the tables that may have had rows which are not in the binlog. It modifies tables.
// began is the time of the relay's first start, or zero if that is unknown.
func (r *run) tablesNotFullyInBinlog(
	ctx context.Context, tables []outboxread.Table, began time.Time,
) ([]outboxread.Table, error) {
	h := r.builder.ruleHistory.history
	// No table can be removed if the first start is unknown, if the binlog was not read, or if the first start has no
	// position in this binlog, as in poll mode. The same goes for a loss of unread rows. h is nil only if began is zero.
	if began.IsZero() || r.source.binlogOldest.IsZero() || h.Starts[0].Position == nil ||
		slices.ContainsFunc(r.losses, mayIncludeUnreadRows) {
		return tables, nil
	}

	created, err := r.Rows.CreationTimes(ctx, tables)
	// A table is removed, because the binlog has all its rows, if three conditions hold:
	//  1. The table was created after the binlog's oldest time.
	//  2. The table was created no later than the first start. A later table may be a copy of an older table.
	//  3. The table was empty at the first start, or the binlog has an INSERT of its id 1 from before that start.
	//     Otherwise the creation time may only be the time of a rebuild.
	return slices.DeleteFunc(tables, func(t outboxread.Table) bool {
		content, _ := h.ContentAtStart(router.TableName(t.Name))
		s := r.tables.list[r.tables.numberOf(t.Name)].autoIncrement
		hasFirstRow := s != nil && s.idOneCommitMicros > 0 && s.idOneCommitMicros/1000 <= began.UnixMilli()
		noOlderRows := content.Empty || hasFirstRow

		at := created[t.Name]
		return noOlderRows && !at.Before(r.source.binlogOldest) && !at.After(began)
	}), err
}

// binlogOutlastsRetention reports whether the binlog that was read has every row whose record the topics of the loss
// would still retain. For example, with 30 days of binlog and a retention of 7 days, a row that is too old for the
// binlog would have expired from Kafka 23 days ago, so the loss cannot have affected it.
func (r *run) binlogOutlastsRetention(ctx context.Context, l loss.Loss) bool {
	h, from := r.builder.ruleHistory.history, r.source.binlogReadFrom
	// The argument applies only to records that Kafka has lost. It needs the rule history, which lists the snapshots, and
	// the time from which the binlog was read.
	if l.Reason != loss.KafkaTruncated || h == nil || from.IsZero() {
		return false
	}

	const former = false // makes it an error if Kafka denies access to a topic
	for _, name := range l.Topics {
		n, err := r.topics.numberOf(ctx, name, former)
		// A retention that is not positive sets no time limit.
		if err != nil || r.topics.list[n].Retention <= 0 {
			return false
		}

		// kept is the time of the oldest row that the topic could retain, with a margin because a record may be dated later
		// than its row. A snapshot after that time spoils the argument, since it gave old rows new records.
		kept := l.To.Add(-r.topics.list[n].Retention - lookBackMargin)
		renewsOldRows := func(s rulehistory.Start) bool { return len(s.Snapshots) > 0 && s.At > kept.UnixMilli() }
		if from.After(kept) || slices.ContainsFunc(h.Starts, renewsOldRows) {
			return false
		}
	}
	return len(l.Topics) > 0
}

// mayIncludeUnreadRows reports whether a possible loss may include rows that the relay never read, as opposed to only
// records that Kafka has lost. The binlog may be incomplete for such a loss.
func mayIncludeUnreadRows(l loss.Loss) bool { return !l.OfPublishedRows() }
