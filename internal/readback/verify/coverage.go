package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

// readCoverage is what a rowSource has read.
type readCoverage struct {
	tableGroups         []tablesWithSameDating
	binlogOldest        time.Time // zero unless the binlog was read
	binlogReadFrom      time.Time // the later of binlogOldest and --since
	hasUnreadableBinlog bool      // the binlog has transactions whose rows it does not show

	floors          outboxread.MinIDs // below which the tables are not read
	readsBinlogOnce bool              // see outboxread.Reader.ReadBinlogOnce
}

// tablesWithSameDating are the tables whose rows get their times in one way.
type tablesWithSameDating struct {
	outboxread.TimeSource

	names         []string
	readFromFloor bool // each was read from its floor
}

func (c *readCoverage) addTable(name string, d outboxread.TimeSource, floor outboxread.MinID) {
	narrowed := floor.ID > 0
	i := slices.IndexFunc(c.tableGroups, func(t tablesWithSameDating) bool { return t.TimeSource == d && t.readFromFloor == narrowed })
	if i < 0 {
		i = len(c.tableGroups)
		c.tableGroups = append(c.tableGroups, tablesWithSameDating{TimeSource: d, readFromFloor: narrowed})
	}
	if !slices.Contains(c.tableGroups[i].names, name) {
		c.tableGroups[i].names = append(c.tableGroups[i].names, name)
	}
}

// warnAboutDeletedRows notes rows that the relay has deleted from a table, if the binlog is not read.
func (src *rowSource) warnAboutDeletedRows(t *outboxread.Table) {
	if src.readsBinlog() || src.selectsByID || !t.MayHaveDeleted(src.request.Since) || src.request.Partition != "" {
		return
	}
	const text = "rows that after_publish has deleted are not checked, because the binlog is not read"
	switch {
	case src.request.ID != "" && src.store.rowCount > 0: // trace has found its row
	case src.request.ID != "", src.request.From == FromTable:
		src.caveats.addNote(text)
	case src.Rows.Binlog == nil && src.request.Where == "":
		src.caveats.markDeletedUnchecked(text + "; read the binlog with --set source.mode=binlog, " +
			"select newer rows with --since, or check only the tables with --from table")
	default:
		src.caveats.markDeletedUnchecked(text + "; select newer rows with --since, or check only the tables with --from table")
	}
}

// warnAboutUnreadRows notes the deleted rows that were out of reach.
func (src *rowSource) warnAboutUnreadRows(ctx context.Context) error {
	q := &src.request
	if q.ID != "" {
		return nil
	}
	if q.Where != "" && q.From == FromAuto && src.store.rowCount == 0 {
		src.caveats.markIncomplete("--where matches no row, and cannot select deleted rows; use --since, " +
			"or check only the tables with --from table")
	}
	tablesOnly := q.Where != "" || q.From == FromTable
	if src.lossesErr != nil && !tablesOnly {
		src.caveats.markIncomplete("cannot read the relay's checkpoint, which lists its possible losses: %v", src.lossesErr)
	}
	archivedUntil, _ := src.Rows.ArchivedUntil(ctx) // zero proves nothing
	for _, l := range src.losses {
		const dismissAdvice = `; once you have dealt with its rows, run "outbox-relay dismiss %[1]s"`
		archived := !src.binlogReadFrom.After(l.From) && !l.To.After(archivedUntil.Add(time.Second))
		begin := src.binlogOldest
		if l.Reason == loss.BinlogReset { // it has whole seconds, and the reset may have taken rows of its first one
			begin = begin.Add(time.Second)
		}
		purged := l.Reason == loss.Purged && !archived
		precedesBinlog := l.From.Before(begin) && q.Since.Before(begin)
		unread := purged || precedesBinlog || src.hasUnreadableBinlog || src.binlogOldest.IsZero()
		switch tables := src.tablesWithoutRule(l); {
		case l.ID == "": // only the request has it
		case src.selectsByID: // warnAboutUnmatchedIDs notices those that were out of reach
			src.caveats.addNote("possible loss %s (%s) is open"+dismissAdvice, l.ID, l.Reason)
		case len(tables) > 0:
			src.caveats.markIncomplete("possible loss %s (%s) is not checked, because no rule covers %s; "+
				"unless that is intended, add the rule with from: snapshot and run this command again"+dismissAdvice, l.ID, l.Reason,
				strings.Join(tables, ", "))
		case src.Rows.Binlog == nil && l.Reason == loss.Audit: // it has found the rows in their tables
			src.caveats.addNote("possible loss %s (%s) is open; any of its rows that you have deleted are not checked"+dismissAdvice,
				l.ID, l.Reason)
		case src.Rows.Binlog == nil && !tablesOnly:
			src.caveats.markDeletedUnchecked("possible loss %s (%s) may include deleted rows, which poll mode cannot check"+dismissAdvice,
				l.ID, l.Reason)
		case unread && !tablesOnly:
			src.caveats.markDeletedUnchecked("possible loss %s (%s) extends beyond the binlog that was read, "+
				"so its deleted rows are not checked"+dismissAdvice, l.ID, l.Reason)
		default:
			src.caveats.addNote("possible loss %s (%s) is open"+dismissAdvice, l.ID, l.Reason)
		}
	}
	for _, t := range src.tables.list {
		if t.wasRead || q.From == FromBinlog {
			continue
		}
		denied, err := src.Rows.IsSelectDenied(ctx, binlog.TableName(t.parsed))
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

// warnIfOlderThanBinlog notes that the binlog is too short if a record is older than it. A restored server has purged nothing.
func (src *rowSource) warnIfOlderThanBinlog(row *entry, recordMillis int64) {
	since, begin := src.request.Since, src.binlogOldest
	onlyInTable := row.kind == kindTableRow && !row.joined.has(isPairedWithInsert)
	predatesBinlog := onlyInTable && recordMillis > 0 && recordMillis < begin.UnixMilli()
	if predatesBinlog && !since.IsZero() && since.Before(begin) && !src.tables.list[row.table].ruleSetsTime {
		src.warnBinlogTooShort()
	}
}

func (src *rowSource) warnBinlogTooShort() {
	src.caveats.markDeletedUnchecked("%v, so rows that were deleted before %s are not checked; use a later --since%s",
		outboxread.ErrPurged, formatTime(src.binlogOldest), src.fromTableAdvice())
}

func (src *rowSource) warnBinlogUnreadable(cause string) {
	src.hasUnreadableBinlog = true
	src.caveats.markIncomplete("only some of the deleted rows were checked: %s; try a later --since%s", cause, src.fromTableAdvice())
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// describeCoverage describes what was read, one line for each origin of rows.
func (src *rowSource) describeCoverage() (lines []string) {
	q := &src.request
	for _, t := range src.tableGroups {
		line := "table " + t.names[0]
		if len(t.names) > 1 {
			line += fmt.Sprintf(" and %d more", len(t.names)-1)
		}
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
		lines = append(lines, "the binlog since "+formatTime(src.binlogReadFrom)+", including deleted rows; no table was read")
	case !src.binlogReadFrom.IsZero():
		lines = append(lines, "the binlog since "+formatTime(src.binlogReadFrom)+", including deleted rows")
	case q.Partition == "":
		lines = append(lines, "no deleted rows, because the binlog was not read")
	}
	return lines
}

func (src *rowSource) describeSelection(d outboxread.TimeSource) string {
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
	case !s.HasTimeRange():
	case d.Column == "":
		parts = append(parts, "of any age, because the table has no time column")
	default:
		parts = append(parts, "with "+d.Column)
		if !s.Since.IsZero() {
			parts = append(parts, "since "+formatTime(s.Since))
		}
		if !s.Until.IsZero() {
			parts = append(parts, "before "+formatTime(s.Until))
		}
		if d.AssumedZone != "" {
			parts = append(parts, "in the server's time zone ("+d.AssumedZone+") or any other")
		}
	}
	return strings.TrimSpace("all rows " + strings.Join(parts, " "))
}

// warnIfPartitionOpen finds out, once for each table, whether the partition of the request is closed.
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

// hasWholeBinlog reports whether every logged INSERT since --since was read.
func (src *rowSource) hasWholeBinlog() bool {
	reachesBack := !src.binlogOldest.IsZero() && src.request.Since.After(src.binlogOldest)
	return reachesBack && !src.hasUnreadableBinlog && src.request.Until.IsZero()
}
