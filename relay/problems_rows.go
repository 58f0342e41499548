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
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

// UpdatedRows is a warning in /status about rows of one table whose event was written with an UPDATE. It stays until
// they are published or it is dismissed.
type UpdatedRows struct {
	ID       string    `json:"id"`
	Table    string    `json:"table"`
	Rows     int64     `json:"rows"`
	FirstIDs []string  `json:"first_ids,omitempty"`
	Since    time.Time `json:"since"`
	Message  string    `json:"message"`
	Publish  string    `json:"publish_command,omitempty"` // for the rows whose ids are stored
	Verify   string    `json:"verify_command,omitempty"`  // finds the others
	Dismiss  string    `json:"dismiss_command"`
}

// DescribeUpdated returns n with its commands. complete adds flags to them.
func DescribeUpdated(n *rowlist.TableRows, complete func(string) string) UpdatedRows {
	c := stored.UpdatedCommands(n).Completed(complete)
	return UpdatedRows{
		ID: n.ID(), Table: n.Table, Rows: n.Count(), FirstIDs: n.FirstIDs(), Since: n.Since, Message: n.Message(),
		Publish: c.Publish, Verify: c.Find, Dismiss: c.Dismiss,
	}
}

// Warning returns the line for Status.Warnings.
func (u UpdatedRows) Warning() string { return u.Problem().Line() }

// Problem returns the rows for the list of problems.
func (u UpdatedRows) Problem() problem.Problem {
	return problem.Problem{
		ID: u.ID, Code: problem.RowsUpdated, What: u.Message, Since: u.Since,
		Rows:  problem.Rows{Count: u.Rows, Table: u.Table, FirstIDs: u.FirstIDs},
		Steps: stored.Commands{Publish: u.Publish, Find: u.Verify, Dismiss: u.Dismiss}.UpdatedSteps(),
	}
}

// updatedRowRecorder lists, counts and logs the updated rows of a session. Safe for concurrent use.
type updatedRowRecorder struct {
	problems       *stored.Session
	log            *slog.Logger
	metrics        *metrics
	pump           *pump        // only for add, which runs on its goroutine
	readBeforeHalt *gtid.Set    // by the halted session before this one; may be nil
	lastWarnedAt   atomic.Int64 // Unix time of the last warning
}

// ignoresUpdates reports whether all rules of a table have on_update: ignore.
func (o *Options) ignoresUpdates(table string) bool {
	name, err := router.ParseTableName(table)
	return err == nil && o.Updates.Silences(name, true)
}

// add records the findings of a transaction, before any checkpoint can pass it.
func (u *updatedRowRecorder) add(id gtid.GTID, all []rowlist.Entry) {
	readBeforeHalt := u.readBeforeHalt != nil && u.readBeforeHalt.Contains(id)
	if readBeforeHalt || u.pump.exceptions.wasReadDuringStall(id) { // rows without a stored id would be counted twice
		all = slices.DeleteFunc(all, func(f rowlist.Entry) bool { return f.Reason == rowlist.FilledLater })
	}

	u.problems.RecordUpdated(all...)
	var found []rowlist.Entry
	for _, f := range all {
		if f.Reason == rowlist.FilledLater { // only a guess, so no metric or log warns of it
			continue
		}
		found = append(found, f)
		u.metrics.updates.WithLabelValues(u.metrics.tables.Of(f.Table), string(f.Reason)).Add(float64(f.Rows))
	}
	if len(found) == 0 {
		return
	}
	if now := time.Now(); now.Sub(time.Unix(u.lastWarnedAt.Load(), 0)) >= time.Minute {
		u.lastWarnedAt.Store(now.Unix())
		u.log.Warn("an UPDATE of an outbox row is not published; see outbox-relay status",
			"table", found[0].Table, "id", found[0].ID, "reason", string(found[0].Reason), "gtid", id.String())
	}
}

// adviseIfUpdated replaces the remedy if err is a halt at a placeholder, since no rule can publish the final values.
func (u *updatedRowRecorder) adviseIfUpdated(err error, row *binlog.Row) {
	halt, ok := errors.AsType[*HaltError](err)
	if !ok || halt.Poison == nil {
		return
	}
	table := router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}.String()
	named, _ := rowid.Of(table, row.Table.Columns, row.Cells)
	if n := u.problems.Updated().Of(table); n != nil && n.IDs[named.IDs.String()] > 0 {
		halt.Poison.Advise(problem.Run(problem.Publish,
			"an UPDATE has changed this row since its INSERT; to publish its final values, skip it and then run",
			rowlist.PublishCommand(table)))
	}
}

func (st *Status) countUpdated() (rows int64) {
	for _, u := range st.UpdatedRows {
		rows += u.Rows
	}
	return rows
}

// duplicateWatch notices rows in the binlog that repeat earlier events, or their ids. They are published all the same.
type duplicateWatch struct {
	o        *Options
	log      *slog.Logger
	problems *stored.Session

	highestIDs     map[string]uint64 // the highest id of each table in this session
	lastDumpCommit time.Time         // the commit of the last row from a dump
}

// pauseBetweenDumps separates two loads of a dump.
const pauseBetweenDumps = time.Minute

// observeRow looks at a row of tx, whose record has that table and id.
func (w *duplicateWatch) observeRow(ctx context.Context, tx *binlog.Transaction, table string, idText []byte) {
	id, highest := integerID(idText), w.highestIDs[table]
	if id > highest {
		w.highestIDs[table] = id
	}
	if tx.RowLoaded() && (highest == 0 || id <= highest) { // an import of new events repeats nothing
		w.reportLoadedDump(table, tx, highest)
	}
	if tx.FromMySQL57() && id > 0 && w.o.ReviewIDs != nil {
		row := checkpoint.HighestID{ID: id, File: tx.File, CommitMicros: tx.CommitMicros}
		if before, wentBack := w.problems.RecordHighestID(table, row); wentBack {
			w.storeProblem(w.o.ReviewIDs(ctx, table, before, row))
		}
	}
}

// integerID returns 0 for any other id. It runs for every row, and the errors of strconv allocate.
func integerID(text []byte) (id uint64) {
	const maxDigits = 19 // more could overflow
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

// reportLoadedDump lists one problem for a dump, however many tables and transactions it has. highest is 0 if it is unknown.
func (w *duplicateWatch) reportLoadedDump(table string, tx *binlog.Transaction, highest uint64) {
	at := time.UnixMicro(tx.CommitMicros).UTC()
	continues := at.Sub(w.lastDumpCommit) < pauseBetweenDumps
	w.lastDumpCommit = at
	if continues {
		return
	}
	what := fmt.Sprintf("a dump was loaded into %s at %s; its rows are published like new ones, even if they are marked",
		table, at.Format(time.RFC3339))
	raise := problem.Do("if the dump is older than the last event, raise AUTO_INCREMENT above that event's id")
	if highest > 0 && w.o.RaiseIDs != nil {
		raise = w.o.RaiseIDs(table, highest+1)
	}
	w.storeProblem(stored.NewProblem(problem.CheckpointLost, quote.Terminal(what), at.Format(time.DateOnly),
		raise, problem.Do("tell the owners of the consumers that these rows are duplicates")))
}

func (w *duplicateWatch) storeProblem(p *problem.Problem) {
	if p != nil && w.problems.AddProblem(*p) {
		w.log.Warn("consumers get events or ids again; see outbox-relay status",
			"code", string(p.Code), "detail", p.What)
	}
}
