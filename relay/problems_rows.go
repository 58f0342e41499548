package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

// This file reports two kinds of writes to an outbox table that do not halt the relay, but that mislead consumers. The
// code that reads the binlog for the pump calls both detectors. Both put their problems into a stored.Session, which
// has its own lock, and whose contents are saved with the next checkpoint.
//
// The relay publishes only INSERTs, so consumers never get values that an application writes with an UPDATE.
// updatedRowRecorder lists such rows. duplicateWatch detects INSERTs that repeat earlier events or ids: a dump that is
// loaded into the table, or ids that MySQL 5.7 assigns again after a restart.

// updatedRowRecorder adds a session's updated rows to the checkpoint's row lists, and counts and logs them. The package
// rowdiff finds those rows. Both methods run on the pump's goroutine.
type updatedRowRecorder struct {
	problems       *stored.Session // the problems for the next checkpoint
	log            *slog.Logger
	metrics        *metrics
	pump           *pump        // used only by add, which runs on the pump's goroutine
	readBeforeHalt *gtid.Set    // the transactions that the previous, halted session has read; may be nil
	lastWarnedAt   atomic.Int64 // the Unix time of the last warning in the log
}

// ignoresUpdates reports whether all rules of a table have on_update: ignore, without regard to the case of the table's
// name. A new session drops the stored row lists of updated rows for such a table.
func (o *Options) ignoresUpdates(table string) bool {
	name, err := router.ParseTableName(table)
	const foldCase = true
	return err == nil && o.Updates.Silences(name, foldCase)
}

// add records the updated rows of the transaction id. It must be called before a checkpoint can advance past that
// transaction.
//
// An entry describes one row or, if Entry.Rows is larger, several. There are two kinds of entries:
//   - A guess has the reason FilledLater: a later transaction changed the row soon after its INSERT, which may be a
//     placeholder being filled in. RecordUpdated puts guesses into a separate row list that raises no alert.
//   - Every other entry goes into the list of updated rows, is counted in the metric, and may be logged.
//
// add may overwrite the elements of all.
func (u *updatedRowRecorder) add(id gtid.GTID, all []rowlist.Entry) {
	// An earlier session may have read this transaction while its checkpoint stayed behind. That happens before a halt,
	// because Kafka rejects a row only after the pump has read further, and during a stall. The transaction's guesses are
	// then already stored. Adding them again would count a row twice if the row list has only counted that row, without
	// storing its id.
	readBeforeHalt := u.readBeforeHalt != nil && u.readBeforeHalt.Contains(id)
	if readBeforeHalt || u.pump.decider.wasReadDuringStall(id) {
		all = slices.DeleteFunc(all, func(entry rowlist.Entry) bool { return entry.Reason == rowlist.FilledLater })
	}

	u.problems.RecordUpdated(all...)

	var found []rowlist.Entry
	for _, entry := range all {
		if entry.Reason == rowlist.FilledLater { // a guess does not justify a metric or a log warning
			continue
		}
		found = append(found, entry)
		u.metrics.updates.WithLabelValues(u.metrics.tables.Of(entry.Table), string(entry.Reason)).Add(float64(entry.Rows))
	}
	if len(found) == 0 {
		return
	}

	// Log at most one warning a minute.
	if now := time.Now(); now.Sub(time.Unix(u.lastWarnedAt.Load(), 0)) >= time.Minute {
		u.lastWarnedAt.Store(now.Unix())
		u.log.Warn("an UPDATE of an outbox row is not published; see outbox-relay status",
			"table", found[0].Table, "id", found[0].ID, "reason", string(found[0].Reason), "gtid", id.String())
	}
}

// adviseIfUpdated replaces the advice in err, if err is a halt at a poison row that is listed as updated. The INSERT of
// that row was a placeholder. The usual advice to change the rules would not help, because the final values are not in
// the INSERT. row is the row whose publication has returned err. A row that is only a guess, or whose id the list does
// not store, keeps the usual advice.
func (u *updatedRowRecorder) adviseIfUpdated(err error, row *binlog.Row) {
	halt, ok := errors.AsType[*HaltError](err)
	if !ok || halt.Poison == nil {
		return
	}

	table := router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}.String()
	rowKey, _ := rowid.Of(table, row.Table.Columns, row.Cells)
	// rowKey.IDs is the set with only this row's id, so its text is that id. list.IDs maps each stored id to a positive
	// number.
	if list := u.problems.Updated().Of(table); list != nil && list.IDs[rowKey.IDs.String()] > 0 {
		halt.Poison.Steps = problem.Steps{problem.Run(problem.Publish,
			"an UPDATE has changed this row since its INSERT; to publish its final values, skip it and then run",
			rowlist.PublishCommand(table))}
	}
}

// duplicateWatch detects binlog rows that repeat earlier events or reuse their ids. It reports a problem, but the rows
// are still published. Only the pump's goroutine uses it.
//
// It keeps two highest ids for each table. highestIDs serves to recognize dumps, and starts empty in each session.
// checkpoint.HighestID serves to recognize reused ids on MySQL 5.7, and is stored so that it outlasts a restart.
type duplicateWatch struct {
	opts     *Options
	log      *slog.Logger
	problems *stored.Session // the problems for the next checkpoint

	highestIDs     map[string]uint64 // the highest id of each table in this session
	lastDumpCommit time.Time         // the commit time of the last row that came from a dump
}

// pauseBetweenDumps is the time without loaded rows after which further loaded rows count as another dump.
const pauseBetweenDumps = time.Minute

// observeRow checks the current row of tx, after its record has been enqueued. table and idText are from that record.
// An id that is not a positive integer, such as a UUID, counts as 0.
func (w *duplicateWatch) observeRow(ctx context.Context, tx *binlog.Transaction, table string, idText []byte) {
	id, highest := integerID(idText), w.highestIDs[table]
	if id > highest {
		w.highestIDs[table] = id
	}

	// RowLoaded recognizes a dump by the session flags that dump tools set. If the id is above all ids seen so far, the
	// rows are an import of new events, not duplicates. If this session has seen no integer id yet (highest is 0), it
	// cannot tell, and reports the dump.
	if tx.RowLoaded() && (highest == 0 || id <= highest) {
		w.reportLoadedDump(table, tx, highest)
	}

	// After a restart, MySQL 5.7 sets AUTO_INCREMENT from the rows that are still in the table, so it can reuse the ids of
	// deleted rows. wentBack is true if this is the table's first row in a later binlog file, as after a restart, and its
	// id is not above the stored highest id (before). A new file can also be a plain rotation, so ReviewIDs returns a
	// problem only if a restart explains the id, and otherwise nil.
	if tx.FromMySQL57() && id > 0 && !w.opts.Target.onlyPrints() {
		row := checkpoint.HighestID{ID: id, File: tx.File, CommitMicros: tx.CommitMicros}
		if before, wentBack := w.problems.RecordHighestID(table, row); wentBack {
			w.storeProblem(w.opts.Target.Reviewer.ReviewIDs(ctx, table, before, row))
		}
	}
}

// integerID parses a decimal id, and returns 0 if text is anything else. It does not use strconv, whose errors
// allocate, because it runs for every row.
func integerID(text []byte) (id uint64) {
	const maxDigits = 19 // more digits could overflow
	if len(text) > maxDigits {
		return 0
	}

	for _, digit := range text {
		if digit < '0' || digit > '9' {
			return 0
		}
		id = id*10 + uint64(digit-'0')
	}
	return id
}

var raiseIDsByHand = problem.Do("if the dump is older than the last event, raise AUTO_INCREMENT above that event's id")

// reportLoadedDump stores a problem for a loaded dump. It stores only one, however many tables and transactions the
// dump has. highest is the table's highest id before this row, or 0 if that is unknown.
func (w *duplicateWatch) reportLoadedDump(table string, tx *binlog.Transaction, highest uint64) {
	at := time.UnixMicro(tx.CommitMicros).UTC()
	continues := at.Sub(w.lastDumpCommit) < pauseBetweenDumps
	w.lastDumpCommit = at
	if continues {
		return
	}

	what := fmt.Sprintf("a dump was loaded into %s at %s; its rows are published like new ones, even if they are marked",
		table, at.Format(time.RFC3339))
	raise := raiseIDsByHand
	if highest > 0 {
		raise = w.opts.Target.Reviewer.RaiseIDs(table, highest+1)
	}
	// The code CheckpointLost is used although no checkpoint was lost. It has the same consequence, which is that
	// consumers get duplicates. The problem's id is derived from the code and the date in UTC, so a dump that is read
	// again is not stored twice. Nor is a second dump on the same day, while the first problem is still stored.
	w.storeProblem(stored.NewProblem(problem.CheckpointLost, quote.Terminal(what), at.Format(time.DateOnly),
		raise, problem.Do("tell the owners of the consumers that these rows are duplicates")))
}

// storeProblem adds p to the next checkpoint, and logs p if it is new. p may be nil.
func (w *duplicateWatch) storeProblem(p *problem.Problem) {
	if p != nil && w.problems.AddProblem(*p) {
		w.log.Warn("consumers get events or ids again; see outbox-relay status",
			"code", string(p.Code), "detail", p.What)
	}
}
