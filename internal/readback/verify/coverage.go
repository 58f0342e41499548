package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// replicaWait is how long a replica may take to reach the relay's checkpoint.
const replicaWait = 10 * time.Second

// coverage is what a run has read.
type coverage struct {
	byDating    []datedTables
	binlogBegin time.Time // zero unless the binlog was read
	binlogFrom  time.Time // the later of binlogBegin and --since
	lossesErr   error     // why the possible losses are not known

	floors    outboxread.Floors // below which the tables are not read
	readsOnce bool              // see outboxread.Reader.ReadBinlogOnce
}

// datedTables are the tables whose rows get their times in one way.
type datedTables struct {
	outboxread.Dating

	names    []string
	narrowed bool // each was read from its floor
}

func (c *coverage) addTable(name string, d outboxread.Dating, floor outboxread.Floor) {
	narrowed := floor.ID > 0
	i := slices.IndexFunc(c.byDating, func(t datedTables) bool { return t.Dating == d && t.narrowed == narrowed })
	if i < 0 {
		i = len(c.byDating)
		c.byDating = append(c.byDating, datedTables{Dating: d, narrowed: narrowed})
	}
	if !slices.Contains(c.byDating[i].names, name) {
		c.byDating[i].names = append(c.byDating[i].names, name)
	}
}

// unproved notes why some rows could not be examined.
func (r *run) unproved(format string, args ...any) {
	r.deletedUnproved(format, args...)
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.doubts, text) {
		r.doubts = append(r.doubts, text)
	}
}

// deletedUnproved is unproved for rows that are in neither a table nor a binlog that can be read.
func (r *run) deletedUnproved(format string, args ...any) {
	r.note(format, args...)
	r.incomplete = true
}

// readsBinlog reports whether rows may be taken from the binlog.
func (r *run) readsBinlog() bool {
	q := &r.request
	return r.Rows.Binlog != nil && q.Where == "" && q.From != FromTable
}

// mayNarrowTables reports whether the binlog may be trusted to show where a time range begins in the tables.
func (r *run) mayNarrowTables() bool {
	q := &r.request
	readsBoth := r.readsBinlog() && q.From != FromBinlog && !r.polls()
	plainRange := !q.Since.IsZero() && q.ID == "" && !r.named && !q.Strict && !q.OnlyUnmarked && !q.Debezium
	return readsBoth && plainRange && len(r.losses) == 0 && r.lossesErr == nil
}

// polls reports whether the rows' own marks say how far the relay is.
func (r *run) polls() bool { return r.Rows.Binlog == nil || r.polled != nil }

// assumePolling prepares to check the binlog's rows for a relay that polls, and so has no position. A row is in flight
// if its table has it unmarked, or if it is committed after this call. So the tables are always read.
func (r *run) assumePolling(ctx context.Context) error {
	executed, err := r.Rows.Executed(ctx)
	if err != nil {
		return err
	}
	r.polled = &checkpoint.Checkpoint{GTIDSet: executed}
	r.Rows.Tables = r.PolledTables
	if r.request.From == FromBinlog {
		r.request.From = FromBoth
	}
	if r.readsBinlog() {
		r.note(outboxread.NotAsPolled)
	}
	return backoff.Sleep(ctx, outboxread.CommitDelay) // until SELECT shows all those rows
}

// loadLosses finds the open possible losses that overlap the selection, and whether the relay polls.
func (r *run) loadLosses(ctx context.Context) error {
	c, err := r.Checkpoint(ctx)
	if err != nil {
		if !errors.Is(err, checkpoint.ErrNotFound) {
			r.lossesErr = err
		}
		return ctx.Err()
	}
	r.useHistory(rulehistory.Decode(c.RuleHistory))
	q := &r.request
	for _, l := range c.Losses {
		selected := q.Table == router.TableName{} || q.Table.IsPattern() || namesTable(l, q.Table)
		endedBefore := l.EndedBefore(q.Since) && len(r.withoutRule(l)) == 0
		if selected && !endedBefore && (q.Until.IsZero() || l.From.Before(q.Until)) {
			r.losses = append(r.losses, l)
		}
	}
	if q.Loss != nil && !r.losses.Has(q.Loss.ID) {
		r.losses = append(r.losses, *q.Loss)
	}
	switch {
	case c.Polling && r.Rows.Binlog != nil:
		return r.assumePolling(ctx)
	case !c.Polling && r.Rows.Binlog == nil: // an unmarked row may be one that the relay has passed
		r.noProgress = "the relay's checkpoint is still that of binlog mode; add --set source.mode=binlog"
	}
	if !r.Rows.Replica || r.Rows.Binlog == nil {
		return nil
	}
	for deadline := time.Now().Add(replicaWait); time.Now().Before(deadline); {
		executed, err := r.Rows.Executed(ctx)
		if err != nil || executed.ContainsSet(c.GTIDSet) {
			return err
		}
		if err := backoff.Sleep(ctx, replicaWait/50); err != nil {
			return err
		}
	}
	r.unproved("the replica at %s lacks transactions that the relay has passed; read from the primary", r.Rows.Login.At())
	return nil
}

// namesTable reports whether a possible loss may be of a table.
func namesTable(l loss.Loss, table router.TableName) bool {
	return len(l.Tables) == 0 || slices.ContainsFunc(l.Tables, func(text string) bool {
		name, err := router.ParseTableName(text)
		return err != nil || name.Covers(table, true)
	})
}

// withoutRule returns the selected tables of a possible loss that no rule covers. The relay still passes their rows.
func (r *run) withoutRule(l loss.Loss) []string {
	rules, selected := r.Rows.Router.Tables(), r.request.Table
	return slices.DeleteFunc(slices.Clone(l.Tables), func(text string) bool {
		name, _ := router.ParseTableName(text) // the relay wrote it
		covers := func(rule router.TableName) bool { return rule.Covers(name, l.Reason != loss.UnwatchedTable) }
		return slices.ContainsFunc(rules, covers) || selected != router.TableName{} && !selected.Covers(name, true)
	})
}

// tableRange returns the selection for the tables. A possible loss is a range of commit times, and a row's own time is
// earlier than its commit.
func (r *run) tableRange() outboxread.Selection {
	s := r.request.Selection
	if !s.Since.IsZero() && len(r.losses) > 0 && s.Named == nil {
		s.Since = s.Since.Add(-lookBack)
	}
	return s
}

// checkDeletes notes rows that the relay has deleted from a table, if the binlog is not read.
func (r *run) checkDeletes(t *outboxread.Table) {
	if r.readsBinlog() || r.named || !t.MayHaveDeleted(r.request.Since) || r.request.Partition != "" {
		return
	}
	const text = "rows that after_publish has deleted are not checked, because the binlog is not read"
	switch {
	case r.request.ID != "" && r.rows > 0: // trace has found its row
	case r.request.ID != "", r.request.From == FromTable:
		r.note(text)
	case r.Rows.Binlog == nil && r.request.Where == "":
		r.deletedUnproved(text + "; read it with --set source.mode=binlog, select younger rows with --since, " +
			"or accept that with --from table")
	default:
		r.deletedUnproved(text + "; select younger rows with --since, or accept that with --from table")
	}
}

// checkReach notes the deleted rows that were out of reach.
func (r *run) checkReach(ctx context.Context) error {
	q := &r.request
	if q.ID != "" {
		return nil
	}
	if q.Where != "" && q.From == FromAuto && r.rows == 0 {
		r.unproved("--where matches no row, and cannot select deleted ones; use --since, or accept that with --from table")
	}
	tablesOnly := q.Where != "" || q.From == FromTable
	if r.lossesErr != nil && !tablesOnly {
		r.unproved("cannot read the relay's checkpoint, which lists its possible losses: %v", r.lossesErr)
	}
	archivedUntil, _ := r.Rows.ArchivedUntil(ctx) // zero proves nothing
	for _, l := range r.losses {
		const ending = `; once that is settled, run "outbox-relay dismiss %[1]s"`
		archived := !r.binlogFrom.After(l.From) && !l.To.After(archivedUntil.Add(time.Second))
		begin := r.binlogBegin
		if l.Reason == loss.BinlogReset { // it has whole seconds, and the reset may have taken rows of its first one
			begin = begin.Add(time.Second)
		}
		unread := l.Reason == loss.Purged && !archived || r.unreadable || r.binlogBegin.IsZero() ||
			l.From.Before(begin) && q.Since.Before(begin)
		switch tables := r.withoutRule(l); {
		case l.ID == "": // only the request has it
		case r.named: // checkNamed notices those that were out of reach
			r.note("possible loss %s (%s) is open"+ending, l.ID, l.Reason)
		case len(tables) > 0:
			r.unproved("possible loss %s (%s) is not checked, because no rule covers %s; unless that is meant, add the "+
				"rule with from: snapshot and run this again"+ending, l.ID, l.Reason, strings.Join(tables, ", "))
		case r.Rows.Binlog == nil && l.Reason == loss.Audit: // it has found the rows in their tables
			r.note("possible loss %s (%s) is open; any of its rows that you have deleted are not checked"+ending,
				l.ID, l.Reason)
		case r.Rows.Binlog == nil && !tablesOnly:
			r.deletedUnproved("possible loss %s (%s) may include deleted rows, which poll mode cannot check"+ending,
				l.ID, l.Reason)
		case unread && !tablesOnly:
			r.deletedUnproved("possible loss %s (%s) is not all in the binlog that was read, so its deleted rows "+
				"are not checked"+ending, l.ID, l.Reason)
		default:
			r.note("possible loss %s (%s) is open"+ending, l.ID, l.Reason)
		}
	}
	for _, t := range r.tables.list {
		if t.read || q.From == FromBinlog {
			continue
		}
		denied, err := r.Rows.Denied(ctx, binlog.TableName(t.parsed))
		if err != nil {
			return err
		}
		if denied {
			r.unproved(`only the binlog is checked for table %s; grant SELECT on it, see "outbox-relay config grants"`, t.name)
		}
	}
	return nil
}

// checkHistory notes that the binlog is too short if a record is older than it. A restored server has purged nothing.
func (r *run) checkHistory(row *entry, recordMillis int64) {
	since, begin := r.request.Since, r.binlogBegin
	if row.kind == kindTableRow && !row.joined.has(logged) && recordMillis > 0 && recordMillis < begin.UnixMilli() &&
		!since.IsZero() && since.Before(begin) && !r.tables.list[row.table].ruleSetsTime {
		r.binlogTooShort()
	}
}

func (r *run) binlogTooShort() {
	r.deletedUnproved("%v, so rows that were deleted before %s are not checked; use a later --since%s",
		outboxread.ErrPurged, formatTime(r.binlogBegin), r.orTables())
}

func (r *run) binlogUnreadable(cause string) {
	r.unreadable = true
	r.unproved("deleted rows are checked only in part: %s; try a later --since%s", cause, r.orTables())
}

// orTables returns the advice to do without the binlog, unless the request needs it.
func (r *run) orTables() string {
	if r.request.Debezium {
		return ""
	}
	return ", or accept that with --from table"
}

// binlogFlags returns the flags that take the rows from the binlog alone.
func (r *run) binlogFlags() string {
	if r.Rows.Binlog == nil {
		return "--set source.mode=binlog --from binlog"
	}
	return "--from binlog"
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// covered describes what was read, one line for each origin of rows.
func (r *run) covered() (lines []string) {
	q := &r.request
	for _, t := range r.byDating {
		line := "table " + t.names[0]
		if len(t.names) > 1 {
			line += fmt.Sprintf(" and %d more", len(t.names)-1)
		}
		if r.Rows.Replica {
			line += " on the replica at " + r.Rows.Login.At()
		}
		line += ", " + r.selectedRows(t.Dating)
		if t.narrowed {
			line += ", from the first id of the hour before (--strict reads lower ids too)"
		}
		lines = append(lines, line)
	}
	switch {
	case !r.binlogFrom.IsZero() && len(lines) == 0:
		lines = append(lines, "the binlog since "+formatTime(r.binlogFrom)+", including deleted rows; no table was read")
	case !r.binlogFrom.IsZero():
		lines = append(lines, "the binlog since "+formatTime(r.binlogFrom)+", including deleted rows")
	case q.Partition == "":
		lines = append(lines, "no deleted rows, because the binlog was not read")
	}
	return lines
}

func (r *run) selectedRows(d outboxread.Dating) string {
	s := r.tableRange()
	var parts []string
	if r.request.Partition != "" {
		parts = append(parts, "in partition "+r.request.Partition)
	}
	if s.Where != "" {
		parts = append(parts, "that match --where")
	}
	switch {
	case r.named:
		return "the named rows"
	case !s.Timed():
	case d.Column == "":
		parts = append(parts, "of any age, since it has no time column")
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

// inspectPartition finds out, once for each table, whether the partition of the request is closed.
func (r *run) inspectPartition(ctx context.Context, t *outboxread.Table) error {
	name := r.request.Partition
	if r.inspected[t] || name == "" {
		return nil
	}
	r.Progress.Begin("looking for open transactions in table " + t.Name.String())
	p, err := r.Rows.Partition(ctx, t, name)
	if err != nil {
		return err
	}
	if p.Open != "" {
		r.unproved("partition %s of %s is not closed: %s", name, t.Name, p.Open)
	}
	if r.Rows.Replica {
		r.unproved("a replica does not show the open transactions of the primary; read from the primary")
	}
	r.inspected[t] = true
	return nil
}

// checkPartition notes the rows that would be lost with their partition.
func (r *run) checkPartition(counts map[Status]int64) {
	if r.request.Partition == "" {
		return
	}
	if n := counts[InFlight]; n > 0 {
		r.unproved("%s still in flight", quote.Counted(n, "row of the partition is", "rows of the partition are"))
	}
	if n := counts[Skipped] + counts[DeadLettered]; n > 0 {
		r.unproved("%s failed; publish them, or delete them if you do not need them",
			quote.Counted(n, "row of the partition has", "rows of the partition have"))
	}
	if n := counts[Ignored]; n > 0 {
		r.note("%s no rule, and would be dropped without being published",
			quote.Counted(n, "row of the partition matches", "rows of the partition match"))
	}
}
