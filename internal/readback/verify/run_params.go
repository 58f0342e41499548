package verify

import (
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// A comparison of rows with Kafka serves several callers, and all its components must interpret a request alike. This
// file holds the request, and the conditions that are derived from it.

// runParams holds the request of one comparison, and what is known about the relay before the first row is read. All
// components of the comparison embed a pointer to the same runParams. It holds none of their results.
type runParams struct {
	*Verifier

	request     Request
	selectsByID bool          // request.IDs lists the rows; stays set while withEqualRows has cleared that field
	began       time.Time     // when the comparison began
	audit       *windowParams // nil except in the audit, which supplies the rows through a Window
	leftovers   *leftoverRun  // nil except for CompareLeftovers

	// loadRelayState sets these fields from the relay's checkpoint, before the first row is read.
	losses            loss.List              // the open possible losses that overlap the selection, and request.Loss
	lossesErr         error                  // the error if the losses could not be read
	pollingCheckpoint *checkpoint.Checkpoint // set if the relay polls but this comparison can read the binlog
}

// isTrace reports whether the comparison serves the trace command, which selects the rows that have one value in one
// column. That is not a request that lists ids (selectsByID).
func (p *runParams) isTrace() bool { return p.request.ID != "" }

// isPolling reports whether the relay polls, so that its progress is shown by the rows' marks and not by a position.
// The running relay may have another source.mode than this process, which gives two cases:
//   - Rows.Binlog is nil. This process is configured for poll mode, and cannot read the binlog.
//   - pollingCheckpoint is set. This process can read the binlog, but the stored checkpoint says that the relay polls.
//     The relay has no position, so pollingCheckpoint has the server's GTID set from the start of the comparison.
func (p *runParams) isPolling() bool { return p.Rows.Binlog == nil || p.pollingCheckpoint != nil }

// readsBinlog reports whether the comparison may read rows from the binlog, including rows that were deleted. A --where
// condition is SQL, which only the tables can evaluate.
func (p *runParams) readsBinlog() bool {
	request := &p.request
	return p.Rows.Binlog != nil && request.Where == "" && request.From != FromTable
}

// mayNarrowTables reports whether the comparison may start reading each table at the lowest id that the binlog shows
// for the time range. That is faster than a full scan, but can miss a row that bypassed the binlog. It is therefore
// done only for a plain request with --since, and only if no possible loss is open. A request is not plain if it is
// strict, is limited to pending rows (OnlyUnmarked), or compares with Debezium.
func (p *runParams) mayNarrowTables() bool {
	request := &p.request
	// The request must read both the tables and the binlog, and select by time and not by id. If the losses could not be
	// read, one may be open.
	readsBoth := p.readsBinlog() && request.From != FromBinlog && !p.isPolling()
	byTime := !request.Since.IsZero() && !p.isTrace() && !p.selectsByID
	plain := !request.Strict && !request.OnlyUnmarked && !request.Debezium
	return readsBoth && byTime && plain && len(p.losses) == 0 && p.lossesErr == nil
}

// stopsAtFirstRecord reports whether the comparison may stop reading Kafka once it has found one record for each row.
// request.StopsAtFirstRecord is only the caller's wish: while a possible loss is open, all records are read.
func (p *runParams) stopsAtFirstRecord() bool {
	return p.request.StopsAtFirstRecord && len(p.losses) == 0
}

// tableSelection returns the selection with which the tables are read. During a possible loss, it starts an hour
// (lookBackMargin) earlier than the request. A loss is a range of commit times, but the tables are selected by each
// row's own time, which is earlier than its commit. A request by ids names its rows, and so needs no margin.
func (p *runParams) tableSelection() outboxread.Selection {
	s := p.request.Selection
	if !s.Since.IsZero() && len(p.losses) > 0 && s.IDs == nil {
		s.Since = s.Since.Add(-lookBackMargin)
	}
	return s
}

// inRange reports whether a Unix time in milliseconds is in the range from request.Since up to, but not including,
// request.Until. A zero time sets no bound.
func (p *runParams) inRange(millis int64) bool {
	until := p.request.Until
	return !p.beforeRange(millis) && (until.IsZero() || millis < until.UnixMilli())
}

// beforeRange reports whether a timestamp is before the start of the selected time range.
func (p *runParams) beforeRange(millis int64) bool {
	return !p.request.Since.IsZero() && millis < p.request.Since.UnixMilli()
}

// isForLossWithoutIDs reports whether the request is for a possible loss that does not list the ids of its rows.
func (p *runParams) isForLossWithoutIDs() bool { return p.request.Loss != nil && !p.selectsByID }

// isForTruncation reports whether the request is for a possible loss in which any partition of any topic may have lost
// its newest records.
func (p *runParams) isForTruncation() bool {
	return p.request.Loss != nil && loss.IsTruncationOfAnyTopic(*p.request.Loss)
}

// tablesWithoutRule returns the tables of the possible loss l that the request selects, but that no rule covers. The
// relay is still moving past the rows of those tables without publishing them.
func (p *runParams) tablesWithoutRule(l loss.Loss) []string {
	rules, selected := p.Rows.Router.Tables(), p.request.Table
	return slices.DeleteFunc(slices.Clone(l.Tables), func(text string) bool {
		name, _ := router.ParseTableName(text) // the relay wrote the name, so it is valid
		// A table is removed from the list if a rule covers it, or if the request selects other tables. Case is ignored,
		// unless the loss itself reports a table without a rule (UnwatchedTable). Only a rule with the exact spelling counts
		// then.
		covers := func(rule router.TableName) bool { return rule.Covers(name, l.Reason != loss.UnwatchedTable) }
		return slices.ContainsFunc(rules, covers) || selected != router.TableName{} && !selected.Covers(name, true)
	})
}

// lossIncludesTable reports whether the possible loss l may affect a table. A loss that lists no tables may affect all.
func lossIncludesTable(l loss.Loss, table router.TableName) bool {
	return len(l.Tables) == 0 || slices.ContainsFunc(l.Tables, func(text string) bool {
		name, err := router.ParseTableName(text)
		// To be safe, a name that cannot be parsed matches any table, and case is ignored.
		return err != nil || name.Covers(table, true)
	})
}

// markedBeforeLoss reports whether a row was marked as published before request.Loss began. The relay writes the time
// of marking itself, so the application's time zone does not matter. The result is false if the loss lists its rows by
// id, because the list then says which rows are affected. It is also false for a row from the binlog, which is an
// INSERT and so does not show the later mark.
func (p *runParams) markedBeforeLoss(row *outboxread.Row) bool {
	if !p.isForLossWithoutIDs() || row.FromBinlog || row.State != outboxread.Published {
		return false
	}

	marked := row.MarkedMillis()
	// marked is 0 if the row has no time of marking. The column may lack fractions, so allow for a second of rounding.
	return marked > 0 && marked+roundingMillis <= p.request.Loss.From.UnixMilli()
}

// treatsAbsentAsMissing reports whether a row without a record counts as missing even if it is marked as failed or its
// record may have expired. That applies to a request by ids, if the request is strict or the audit has found rows of
// the selection missing (an open loss with the reason Audit).
func (p *runParams) treatsAbsentAsMissing() bool {
	foundMissing := func(l loss.Loss) bool { return l.Reason == loss.Audit }
	return p.selectsByID && (p.request.Strict || slices.ContainsFunc(p.losses, foundMissing))
}

// needsOwnPosition reports whether a record without an id counts for a row only if the record's position header has the
// row's primary key. e is the row or the record. This applies to "--ids --strict --from table", which a halt advises
// for rows that the relay has not published from the binlog. An equal record with a binlog position must then belong to
// another row.
func (p *runParams) needsOwnPosition(e *entry) bool {
	return p.selectsByID && p.request.Strict && p.request.From == FromTable && !e.ids.has(hasRowID|hasUniqueID)
}

// mayEqualOtherRow reports whether another row could have a record equal to that of e. That is possible if the record
// does not have the row's own id. Outside the audit, it is also possible if other tables or sources may use the same id
// (SharedIDs), and nothing else in the record makes the id unique.
func (p *runParams) mayEqualOtherRow(e *entry) bool {
	return !e.ids.has(hasRowID) || p.audit == nil && p.SharedIDs && !e.ids.has(hasUniqueID)
}

// needsMark reports whether a command should mark a row as published once the row is in Kafka. That applies to every
// row that is not marked as published, unless the relay polls. A polling relay marks the pending rows itself, which
// leaves only the failed rows.
func (p *runParams) needsMark(row *outboxread.Row) bool {
	return row.State == outboxread.Failed || row.State != outboxread.Published && !p.isPolling()
}

// fromTableAdvice returns the end of a message that suggests --from table. It returns "" with --debezium, which cannot
// work without the binlog.
func (p *runParams) fromTableAdvice() string {
	if p.request.Debezium {
		return ""
	}
	return ", or check only the tables with --from table"
}

// fromBinlogFlags returns the flags with which an operator can compare only the rows in the binlog.
func (p *runParams) fromBinlogFlags() string {
	if p.Rows.Binlog == nil {
		return "--set source.mode=binlog --from binlog"
	}
	return "--from binlog"
}
