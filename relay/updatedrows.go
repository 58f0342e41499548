package relay

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/problem/updated"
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
func DescribeUpdated(n *updated.Notice, complete func(string) string) UpdatedRows {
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

// updatedRows lists, counts and logs the updated rows of a session. Safe for concurrent use.
type updatedRows struct {
	problems *stored.Session
	log      *slog.Logger
	metrics  *metrics
	logged   atomic.Int64 // Unix time of the last warning
}

// ignoresUpdates reports whether all rules of a table have on_update: ignore.
func (o *Options) ignoresUpdates(table string) bool {
	name, err := router.ParseTableName(table)
	return err == nil && o.Updates.Silences(name, true)
}

// add records the findings of a transaction, before any checkpoint can pass it.
func (u *updatedRows) add(id gtid.GTID, all []updated.Finding) {
	u.problems.NoteUpdated(all...)
	var found []updated.Finding
	for _, f := range all {
		if f.Reason == updated.FilledLater { // only a guess, so no metric or log warns of it
			continue
		}
		found = append(found, f)
		u.metrics.updates.WithLabelValues(u.metrics.tables.Of(f.Table), string(f.Reason)).Add(float64(f.Rows))
	}
	if len(found) == 0 {
		return
	}
	if now := time.Now(); now.Sub(time.Unix(u.logged.Load(), 0)) >= time.Minute {
		u.logged.Store(now.Unix())
		u.log.Warn("an UPDATE of an outbox row is not published; see outbox-relay status",
			"table", found[0].Table, "id", found[0].ID, "reason", string(found[0].Reason), "gtid", id.String())
	}
}

// advise replaces the remedy if err is a halt at a placeholder, since no rule can publish the final values.
func (u *updatedRows) advise(err error, row *binlog.Row) {
	halt, ok := errors.AsType[*HaltError](err)
	if !ok || halt.Poison == nil {
		return
	}
	table := router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}.String()
	named, _ := rowid.Of(table, row.Table.Columns, row.Cells)
	if n := u.problems.Updated().Of(table); n != nil && n.IDs[named.IDs.String()] > 0 {
		halt.Poison.Advise(problem.Run(problem.Publish,
			"an UPDATE has changed this row since its INSERT; to publish its final values, skip it and then run",
			updated.PublishCommand(table)))
	}
}

func (st *Status) countUpdated() (rows int64) {
	for _, u := range st.UpdatedRows {
		rows += u.Rows
	}
	return rows
}
