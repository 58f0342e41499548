package verify

import (
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// question is what a comparison was asked, and of which relay. All of its parts embed the same one. It holds nothing
// that they gather.
type question struct {
	*Verifier

	request   Request
	named     bool // the request lists its rows
	began     time.Time
	window    *windowFacts // nil unless the caller supplies the rows
	leftovers *leftoverRun // nil except for CompareLeftovers

	// These come from the relay's checkpoint, before the first row; see loadLosses.
	losses    loss.List              // that overlap the selection
	lossesErr error                  // why they are not known
	polled    *checkpoint.Checkpoint // see assumePolling
}

// polls reports whether the rows' own marks say how far the relay is.
func (q *question) polls() bool { return q.Rows.Binlog == nil || q.polled != nil }

// readsBinlog reports whether rows may be taken from the binlog.
func (q *question) readsBinlog() bool {
	asked := &q.request
	return q.Rows.Binlog != nil && asked.Where == "" && asked.From != FromTable
}

// mayNarrowTables reports whether the binlog may be trusted to show where a time range begins in the tables.
func (q *question) mayNarrowTables() bool {
	asked := &q.request
	readsBoth := q.readsBinlog() && asked.From != FromBinlog && !q.polls()
	byTime := !asked.Since.IsZero() && asked.ID == "" && !q.named
	plain := !asked.Strict && !asked.OnlyUnmarked && !asked.Debezium
	return readsBoth && byTime && plain && len(q.losses) == 0 && q.lossesErr == nil
}

// searches reports whether the run may stop at a row's first record.
func (q *question) searches() bool { return q.request.Brief && len(q.losses) == 0 }

// tableRange returns the selection for the tables. A possible loss is a range of commit times, and a row's own time is
// earlier than its commit.
func (q *question) tableRange() outboxread.Selection {
	s := q.request.Selection
	if !s.Since.IsZero() && len(q.losses) > 0 && s.IDs == nil {
		s.Since = s.Since.Add(-lookBack)
	}
	return s
}

// inRange reports whether a record's timestamp is in the selected range.
func (q *question) inRange(millis int64) bool {
	until := q.request.Until
	return !q.beforeRange(millis) && (until.IsZero() || millis < until.UnixMilli())
}

func (q *question) beforeRange(millis int64) bool {
	return !q.request.Since.IsZero() && millis < q.request.Since.UnixMilli()
}

// scopesLoss reports whether the request is for a possible loss that does not name its rows.
func (q *question) scopesLoss() bool { return q.request.Loss != nil && !q.named }

// repairsTruncation reports whether the request is for the loss of the ends of partitions.
func (q *question) repairsTruncation() bool {
	return q.request.Loss != nil && loss.IsTruncationOfAnyTopic(*q.request.Loss)
}

// withoutRule returns the selected tables of a possible loss that no rule covers. The relay still passes their rows.
func (q *question) withoutRule(l loss.Loss) []string {
	rules, selected := q.Rows.Router.Tables(), q.request.Table
	return slices.DeleteFunc(slices.Clone(l.Tables), func(text string) bool {
		name, _ := router.ParseTableName(text) // the relay wrote it
		covers := func(rule router.TableName) bool { return rule.Covers(name, l.Reason != loss.UnwatchedTable) }
		return slices.ContainsFunc(rules, covers) || selected != router.TableName{} && !selected.Covers(name, true)
	})
}

// namesTable reports whether a possible loss may be of a table.
func namesTable(l loss.Loss, table router.TableName) bool {
	return len(l.Tables) == 0 || slices.ContainsFunc(l.Tables, func(text string) bool {
		name, err := router.ParseTableName(text)
		return err != nil || name.Covers(table, true)
	})
}

// markedBeforeLoss reports whether a row was marked as published before the loss began. The relay writes that time
// itself, so the application's time zone does not matter.
func (q *question) markedBeforeLoss(row *outboxread.Row) bool {
	if !q.scopesLoss() || row.FromBinlog || row.State != outboxread.Published {
		return false
	}
	marked := row.MarkedMillis()
	return marked > 0 && marked+timeRounding <= q.request.Loss.From.UnixMilli()
}

// insists reports whether a named row is missing even if it has the failed status or its record may have expired.
func (q *question) insists() bool {
	foundMissing := func(l loss.Loss) bool { return l.Reason == loss.Audit }
	return q.named && (q.request.Strict || slices.ContainsFunc(q.losses, foundMissing))
}

// onlyOwnRecord reports whether a record without an id counts only if its position has a named row's key. The relay has
// not published such a row from the binlog, so an equal record from there is another row's.
func (q *question) onlyOwnRecord(e *entry) bool {
	return q.named && q.request.Strict && q.request.From == FromTable && !e.ids.has(rowID|uniqueID)
}

// mayRepeat reports whether another row can have an equal record: it has no id, or one that other tables use too.
func (q *question) mayRepeat(e *entry) bool {
	return !e.ids.has(rowID) || q.window == nil && q.SharedIDs && !e.ids.has(uniqueID)
}

// needsMark reports whether a command marks a row once Kafka has it. A polling relay marks its pending rows itself.
func (q *question) needsMark(row *outboxread.Row) bool {
	return row.State == outboxread.Failed || row.State != outboxread.Published && !q.polls()
}

// orTables returns the advice to do without the binlog, unless the request needs it.
func (q *question) orTables() string {
	if q.request.Debezium {
		return ""
	}
	return ", or check only the tables with --from table"
}

// binlogFlags returns the flags that take the rows from the binlog alone.
func (q *question) binlogFlags() string {
	if q.Rows.Binlog == nil {
		return "--set source.mode=binlog --from binlog"
	}
	return "--from binlog"
}
