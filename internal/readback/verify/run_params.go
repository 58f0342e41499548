package verify

import (
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// runParams is what a comparison was asked, and of which relay. All of its parts embed the same one. It holds nothing
// that they gather.
type runParams struct {
	*Verifier

	request     Request
	selectsByID bool // the request lists its rows
	began       time.Time
	window      *windowParams // nil unless the caller supplies the rows
	leftovers   *leftoverRun  // nil except for CompareLeftovers

	// These come from the relay's checkpoint, before the first row; see loadLosses.
	losses            loss.List              // that overlap the selection
	lossesErr         error                  // why they are not known
	pollingCheckpoint *checkpoint.Checkpoint // see assumePolling
}

// isPolling reports whether the rows' own marks say how far the relay is.
func (p *runParams) isPolling() bool { return p.Rows.Binlog == nil || p.pollingCheckpoint != nil }

// readsBinlog reports whether rows may be taken from the binlog.
func (p *runParams) readsBinlog() bool {
	request := &p.request
	return p.Rows.Binlog != nil && request.Where == "" && request.From != FromTable
}

// mayNarrowTables reports whether the binlog may be trusted to show where a time range begins in the tables.
func (p *runParams) mayNarrowTables() bool {
	request := &p.request
	readsBoth := p.readsBinlog() && request.From != FromBinlog && !p.isPolling()
	byTime := !request.Since.IsZero() && request.ID == "" && !p.selectsByID
	plain := !request.Strict && !request.OnlyUnmarked && !request.Debezium
	return readsBoth && byTime && plain && len(p.losses) == 0 && p.lossesErr == nil
}

// stopsAtFirstRecord reports whether the run may stop at a row's first record.
func (p *runParams) stopsAtFirstRecord() bool {
	return p.request.StopsAtFirstRecord && len(p.losses) == 0
}

// tableSelection returns the selection for the tables. A possible loss is a range of commit times, and a row's own time is
// earlier than its commit.
func (p *runParams) tableSelection() outboxread.Selection {
	s := p.request.Selection
	if !s.Since.IsZero() && len(p.losses) > 0 && s.IDs == nil {
		s.Since = s.Since.Add(-lookBackMargin)
	}
	return s
}

// inRange reports whether a record's timestamp is in the selected range.
func (p *runParams) inRange(millis int64) bool {
	until := p.request.Until
	return !p.beforeRange(millis) && (until.IsZero() || millis < until.UnixMilli())
}

func (p *runParams) beforeRange(millis int64) bool {
	return !p.request.Since.IsZero() && millis < p.request.Since.UnixMilli()
}

// isForLossWithoutIDs reports whether the request is for a possible loss that does not name its rows.
func (p *runParams) isForLossWithoutIDs() bool { return p.request.Loss != nil && !p.selectsByID }

// isForTruncation reports whether the request is for the loss of the ends of partitions.
func (p *runParams) isForTruncation() bool {
	return p.request.Loss != nil && loss.IsTruncationOfAnyTopic(*p.request.Loss)
}

// tablesWithoutRule returns the selected tables of a possible loss that no rule covers. The relay still passes their rows.
func (p *runParams) tablesWithoutRule(l loss.Loss) []string {
	rules, selected := p.Rows.Router.Tables(), p.request.Table
	return slices.DeleteFunc(slices.Clone(l.Tables), func(text string) bool {
		name, _ := router.ParseTableName(text) // the relay wrote it
		covers := func(rule router.TableName) bool { return rule.Covers(name, l.Reason != loss.UnwatchedTable) }
		return slices.ContainsFunc(rules, covers) || selected != router.TableName{} && !selected.Covers(name, true)
	})
}

// lossIncludesTable reports whether a possible loss may be of a table.
func lossIncludesTable(l loss.Loss, table router.TableName) bool {
	return len(l.Tables) == 0 || slices.ContainsFunc(l.Tables, func(text string) bool {
		name, err := router.ParseTableName(text)
		return err != nil || name.Covers(table, true)
	})
}

// markedBeforeLoss reports whether a row was marked as published before the loss began. The relay writes that time
// itself, so the application's time zone does not matter.
func (p *runParams) markedBeforeLoss(row *outboxread.Row) bool {
	if !p.isForLossWithoutIDs() || row.FromBinlog || row.State != outboxread.Published {
		return false
	}
	marked := row.MarkedMillis()
	return marked > 0 && marked+roundingMillis <= p.request.Loss.From.UnixMilli()
}

// treatsAbsentAsMissing reports whether a named row is missing even if it has the failed status or its record may have expired.
func (p *runParams) treatsAbsentAsMissing() bool {
	foundMissing := func(l loss.Loss) bool { return l.Reason == loss.Audit }
	return p.selectsByID && (p.request.Strict || slices.ContainsFunc(p.losses, foundMissing))
}

// needsOwnPosition reports whether a record without an id counts only if its position has a named row's key. The relay has
// not published such a row from the binlog, so an equal record from there is another row's.
func (p *runParams) needsOwnPosition(e *entry) bool {
	return p.selectsByID && p.request.Strict && p.request.From == FromTable && !e.ids.has(hasRowID|hasUniqueID)
}

// mayEqualOtherRow reports whether another row can have an equal record: it has no id, or one that other tables use too.
func (p *runParams) mayEqualOtherRow(e *entry) bool {
	return !e.ids.has(hasRowID) || p.window == nil && p.SharedIDs && !e.ids.has(hasUniqueID)
}

// needsMark reports whether a command marks a row once Kafka has it. A polling relay marks its pending rows itself.
func (p *runParams) needsMark(row *outboxread.Row) bool {
	return row.State == outboxread.Failed || row.State != outboxread.Published && !p.isPolling()
}

// fromTableAdvice returns the advice to do without the binlog, unless the request needs it.
func (p *runParams) fromTableAdvice() string {
	if p.request.Debezium {
		return ""
	}
	return ", or check only the tables with --from table"
}

// fromBinlogFlags returns the flags that take the rows from the binlog alone.
func (p *runParams) fromBinlogFlags() string {
	if p.Rows.Binlog == nil {
		return "--set source.mode=binlog --from binlog"
	}
	return "--from binlog"
}
