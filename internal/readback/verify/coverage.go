package verify

import (
	"context"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
)

// A comparison can only report on the rows that it has read. A deleted row exists only in the binlog, so it goes
// unnoticed if the binlog is not read, is purged or is unreadable. This file keeps a report from hiding that. It
// records what was read, describes it for Report.Covered, and adds a warning wherever selected rows may have been
// missed.

// readCoverage records which tables and which part of the binlog a rowSource has read. rowSource embeds it.
type readCoverage struct {
	tableGroups         []tableGroup
	binlogOldest        time.Time // when the server's binlog begins; zero unless the binlog was read
	binlogReadFrom      time.Time // the later of binlogOldest and --since
	hasUnreadableBinlog bool      // the rows of some transactions in the binlog could not be read

	floors          outboxread.MinIDs // each table's floor: the id below which it is not read, or 0
	readsBinlogOnce bool              // read with the faster ReadBinlogOnce; the coverage is the same
}

// tableGroup lists tables that were read in the same way, and that share one line of Report.Covered. The TimeSource
// names the column that gives their rows a time, and the time zone that was assumed for that column.
type tableGroup struct {
	outboxread.TimeSource

	names         []string
	readFromFloor bool // each table was read from its id in readCoverage.floors, and not from its start
}

// addTable records that a table was read. dating says where its rows' times come from, and floor is the id at which the
// read began.
func (c *readCoverage) addTable(name string, dating outboxread.TimeSource, floor outboxread.MinID) {
	narrowed := floor.ID > 0
	i := slices.IndexFunc(c.tableGroups,
		func(t tableGroup) bool { return t.TimeSource == dating && t.readFromFloor == narrowed })
	if i < 0 {
		i = len(c.tableGroups)
		c.tableGroups = append(c.tableGroups, tableGroup{TimeSource: dating, readFromFloor: narrowed})
	}

	if !slices.Contains(c.tableGroups[i].names, name) {
		c.tableGroups[i].names = append(c.tableGroups[i].names, name)
	}
}

// warnAboutDeletedRows runs after table t was read. It warns if after_publish may have deleted selected rows of t and
// the binlog is not read.
func (src *rowSource) warnAboutDeletedRows(t *outboxread.Table) {
	// Listed rows that are not found get their own warning (warnAboutUnmatchedIDs). A partition check is only about the
	// rows that the partition still has.
	if src.readsBinlog() || src.selectsByID || !t.MayHaveDeleted(src.request.Since) || src.request.Partition != "" {
		return
	}

	const text = "rows that after_publish has deleted are not checked, because the binlog is not read"
	switch {
	case src.isTrace() && src.store.rowCount > 0: // the trace has found its row
	case src.isTrace(), src.request.From == FromTable:
		// A trace makes no statement about other rows, and with --from table the operator has accepted the limit.
		src.caveats.addNote(text)
	case src.Rows.Binlog == nil && src.request.Where == "":
		// Only poll mode keeps the binlog from being read. With --where, changing the mode would not help.
		src.caveats.markDeletedUnchecked(text + "; read the binlog with --set source.mode=binlog, " +
			"select newer rows with --since, or check only the tables with --from table")
	default:
		src.caveats.markDeletedUnchecked(
			text + "; select newer rows with --since, or check only the tables with --from table")
	}
}

// warnAboutUnreadRows runs after all rows were read. It warns about an empty --where selection, about each open
// possible loss, and about tables that the account may not read. A possible loss makes the report incomplete if some of
// its rows may not have been read, because an operator could otherwise dismiss the loss on the strength of this report.
//
// For each loss, the first case that applies decides:
//  1. The loss has no id, so it cannot be dismissed and needs no warning.
//  2. The request lists its rows. A note is enough, because each listed row is accounted for.
//  3. No rule covers a table of the loss. The report is incomplete, wherever the rows were read from.
//  4. In poll mode, the audit has reported the loss. A note is enough, so this case must precede the next.
//  5. There is no binlog (poll mode), or some INSERTs of the loss were not read. Deleted rows are then unchecked,
//     unless the operator has asked only about the tables.
//  6. Otherwise, a note says that the loss is open.
func (src *rowSource) warnAboutUnreadRows(ctx context.Context) error {
	q := &src.request
	// A trace makes no statement about other rows.
	if src.isTrace() {
		return nil
	}

	// --where reads only the tables, so its rows may have been deleted. An explicit --from shows that the operator knows.
	if q.Where != "" && q.From == FromAuto && src.store.rowCount == 0 {
		src.caveats.markIncomplete("--where matches no row, and cannot select deleted rows; use --since, " +
			"or check only the tables with --from table")
	}

	// An operator who has asked only about the tables is not warned about the deleted rows of a loss.
	tablesOnly := q.Where != "" || q.From == FromTable
	if src.lossesErr != nil && !tablesOnly {
		src.caveats.markIncomplete("cannot read the relay's checkpoint, which lists its possible losses: %v", src.lossesErr)
	}

	// archivedUntil is when the server's own binlog files begin. Earlier transactions are only in the copies in
	// source.binlog_dir. Without that directory, or after an error, the time is zero and no loss counts as archived.
	archivedUntil, _ := src.Rows.ArchivedUntil(ctx)
	for _, l := range src.losses {
		const dismissAdvice = `; once you have dealt with its rows, run "outbox-relay dismiss %[1]s"`
		// The server has purged the binlog of a Purged loss, but the copies may still have it. They cover the whole loss if
		// the read began no later than the loss, and the loss ends by archivedUntil. That time has whole seconds, so one
		// second is added.
		archived := !src.binlogReadFrom.After(l.From) && !l.To.After(archivedUntil.Add(time.Second))
		begin := src.binlogOldest
		// The binlog's start time has whole seconds, and the reset may have removed rows from that same second.
		if l.Reason == loss.BinlogReset {
			begin = begin.Add(time.Second)
		}
		// Some INSERTs of the loss were not read if their files were purged, if both the loss and the selection begin before
		// the binlog does, if a part of the binlog was unreadable, or if the binlog was not read at all.
		purged := l.Reason == loss.Purged && !archived
		precedesBinlog := l.From.Before(begin) && q.Since.Before(begin)
		unread := purged || precedesBinlog || src.hasUnreadableBinlog || src.binlogOldest.IsZero()

		switch tables := src.tablesWithoutRule(l); {
		case l.ID == "": // the loss exists only in the request, so there is nothing to dismiss
		case src.selectsByID: // warnAboutUnmatchedIDs reports the listed rows that were not read
			src.caveats.addNote("possible loss %s (%s) is open"+dismissAdvice, l.ID, l.Reason)
		case len(tables) > 0:
			src.caveats.markIncomplete("possible loss %s (%s) is not checked, because no rule covers %s; "+
				"unless that is intended, add the rule, reload, and run this command again"+dismissAdvice,
				l.ID, l.Reason, strings.Join(tables, ", "))
		case src.Rows.Binlog == nil && l.Reason == loss.Audit:
			// In poll mode the audit has found these rows in their tables, so the binlog is not needed.
			src.caveats.addNote("possible loss %s (%s) is open; any of its rows that you have deleted are not checked"+
				dismissAdvice, l.ID, l.Reason)
		case src.Rows.Binlog == nil && !tablesOnly:
			src.caveats.markDeletedUnchecked(
				"possible loss %s (%s) may include deleted rows, which poll mode cannot check"+dismissAdvice, l.ID, l.Reason)
		case unread && !tablesOnly:
			src.caveats.markDeletedUnchecked("possible loss %s (%s) extends beyond the binlog that was read, "+
				"so its deleted rows are not checked"+dismissAdvice, l.ID, l.Reason)
		default:
			src.caveats.addNote("possible loss %s (%s) is open"+dismissAdvice, l.ID, l.Reason)
		}
	}

	// A table that was not read has been checked only through the binlog. That is intended with --from binlog. Otherwise,
	// ask MySQL whether the cause is a missing SELECT privilege.
	for _, t := range src.tables.list {
		if t.wasRead || q.From == FromBinlog {
			continue
		}
		denied, err := src.Rows.IsSelectDenied(ctx, catalog.TableName(t.parsed))
		if err != nil {
			return err
		}
		if denied {
			src.caveats.markIncomplete(`only the binlog is checked for table %s; `+
				`grant SELECT on it, see "outbox-relay config grants"`, t.name)
		}
	}
	return nil
}

// warnIfOlderThanBinlog detects a restored server, whose binlog starts late although MySQL reports nothing as purged.
// It takes a delivered row and the timestamp of its record. If the row was found only in its table, and its record is
// older than the binlog, then rows were written before the binlog begins. If --since asks for that time, the method
// warns that the binlog does not cover the time range.
//
// A timestamp that the rule sets (ruleSetsTime) is no such sign, because it need not be the time of the commit. If the
// binlog was not read, binlogOldest is zero and there is no warning.
func (src *rowSource) warnIfOlderThanBinlog(row *entry, recordMillis int64) {
	since, begin := src.request.Since, src.binlogOldest
	onlyInTable := row.kind == kindTableRow && !row.joined.has(isPairedWithInsert)
	predatesBinlog := onlyInTable && recordMillis > 0 && recordMillis < begin.UnixMilli()
	if predatesBinlog && !since.IsZero() && since.Before(begin) && !src.tables.list[row.table].ruleSetsTime {
		src.warnBinlogTooShort()
	}
}

// warnBinlogTooShort warns that the binlog begins after --since.
func (src *rowSource) warnBinlogTooShort() {
	src.caveats.markDeletedUnchecked("%v, so rows that were deleted before %s are not checked; use a later --since%s",
		outboxread.ErrPurged, quote.UTC(src.binlogOldest), src.fromTableAdvice())
}

// warnBinlogUnreadable records and warns that a part of the binlog cannot be read.
func (src *rowSource) warnBinlogUnreadable(cause string) {
	src.hasUnreadableBinlog = true
	src.caveats.markIncomplete("only some of the deleted rows were checked: %s; try a later --since%s",
		cause, src.fromTableAdvice())
}

// describeCoverage returns Report.Covered: one line for each group of tables, and one for the binlog.
func (src *rowSource) describeCoverage() (lines []string) {
	q := &src.request
	for _, t := range src.tableGroups {
		line := "table " + quote.List(t.names, 1)
		if src.Rows.Replica {
			line += " on the replica at " + src.Rows.Login.At()
		}
		line += ", " + src.describeSelection(t.TimeSource)
		if t.readFromFloor {
			line += ", starting at the first id of the preceding hour (--strict also reads lower ids)"
		}
		lines = append(lines, line)
	}

	switch {
	case !src.binlogReadFrom.IsZero() && len(lines) == 0:
		lines = append(lines,
			"the binlog since "+quote.UTC(src.binlogReadFrom)+", including deleted rows; no table was read")
	case !src.binlogReadFrom.IsZero():
		lines = append(lines, "the binlog since "+quote.UTC(src.binlogReadFrom)+", including deleted rows")
	case q.Partition == "":
		lines = append(lines, "no deleted rows, because the binlog was not read")
	}
	return lines
}

// describeSelection describes which rows of a table were selected, such as "all rows with created_at since ...".
func (src *rowSource) describeSelection(dating outboxread.TimeSource) string {
	s := src.tableSelection()
	var parts []string
	if src.request.Partition != "" {
		parts = append(parts, "in partition "+src.request.Partition)
	}
	if s.Where != "" {
		parts = append(parts, "that match --where")
	}

	switch {
	case src.selectsByID:
		return "the rows with the given ids"
	case !s.HasTimeRange(): // there is no time to describe
	case dating.Column == "":
		parts = append(parts, "of any age, because the table has no time column")
	default:
		parts = append(parts, "with "+dating.Column)
		if !s.Since.IsZero() {
			parts = append(parts, "since "+quote.UTC(s.Since))
		}
		if !s.Until.IsZero() {
			parts = append(parts, "before "+quote.UTC(s.Until))
		}
		if dating.AssumedZone != "" {
			parts = append(parts, "in the server's time zone ("+dating.AssumedZone+") or any other")
		}
	}
	return strings.TrimSpace("all rows " + strings.Join(parts, " "))
}

// warnIfPartitionOpen runs before table t is read, and applies only with Request.Partition. It marks the report as
// incomplete if the partition may still receive rows, or if a replica is read, which cannot show that. Each table is
// checked only once.
func (src *rowSource) warnIfPartitionOpen(ctx context.Context, t *outboxread.Table) error {
	name := src.request.Partition
	if src.partitionChecked[t] || name == "" {
		return nil
	}

	src.Progress.Begin("looking for open transactions in table " + t.Name.String())
	p, err := src.Rows.Partition(ctx, t, name)
	if err != nil {
		return err
	}

	if p.OpenReason != "" {
		src.caveats.markIncomplete("partition %s of %s is not closed: %s", name, t.Name, p.OpenReason)
	}
	if src.Rows.Replica {
		src.caveats.markIncomplete("a replica does not show the open transactions of the primary; read from the primary")
	}

	src.partitionChecked[t] = true
	return nil
}

// hasWholeBinlog reports whether every INSERT that was logged from --since until now was read. If so, a row whose
// INSERT was not read is older than --since, or has bypassed the binlog. The result is false without --since, and with
// --until.
func (src *rowSource) hasWholeBinlog() bool {
	reachesBack := !src.binlogOldest.IsZero() && src.request.Since.After(src.binlogOldest)
	return reachesBack && !src.hasUnreadableBinlog && src.request.Until.IsZero()
}
