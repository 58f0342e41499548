package relay

import (
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/updated"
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
	u := UpdatedRows{
		ID: n.ID(), Table: n.Table, Rows: n.Count(), FirstIDs: n.FirstIDs(), Since: n.Since, Message: n.Message(),
		Verify: complete(n.VerifyCommand()), Dismiss: complete("outbox-relay dismiss " + n.ID()),
	}
	if len(n.IDs) > 0 {
		u.Publish = complete(updated.PublishCommand(n.Table))
	}
	return u
}

// Warning returns the line for Status.Warnings.
func (u UpdatedRows) Warning() string { return u.Problem().Line() }

// Problem returns the rows for the list of problems.
func (u UpdatedRows) Problem() problem.Problem {
	p := problem.Problem{
		ID: u.ID, Code: problem.RowsUpdated, What: u.Message, Since: u.Since,
		Rows: problem.Rows{Count: u.Rows, Table: u.Table, FirstIDs: u.FirstIDs},
	}
	if u.Publish != "" {
		p.Steps = append(p.Steps, problem.Run(problem.Publish, "to publish the current values, run", u.Publish))
	}
	if u.Verify != "" {
		p.Steps = append(p.Steps, problem.Run(problem.Find, "to find the rows whose ids are not stored, run", u.Verify))
	}
	p.Steps = append(p.Steps,
		problem.Run(problem.GiveUp, "to do without them, set the rule's on_update to ignore, or run", u.Dismiss))
	return p
}

// updatedRows keeps Checkpoint.Updated during a session. Safe for concurrent use.
type updatedRows struct {
	notices

	filled  notices // for Checkpoint.Filled
	log     *slog.Logger
	metrics *metrics
	logged  atomic.Int64 // Unix time of the last warning
}

func newUpdatedRows(r *Relay, c *checkpoint.Checkpoint) *updatedRows {
	silenced := func(n updated.Notice) bool {
		table, err := router.ParseTableName(n.Table)
		return err == nil && r.o.Updates.Silences(table, true)
	}
	return &updatedRows{
		notices: notices{merged: slices.DeleteFunc(slices.Clone(c.Updated), silenced), maxIDs: updated.MaxRows},
		filled:  notices{merged: slices.DeleteFunc(slices.Clone(c.Filled), silenced), maxIDs: updated.MaxRows},
		log:     r.log, metrics: r.metrics,
	}
}

// add records the findings of a transaction, before any checkpoint can pass it.
func (u *updatedRows) add(id gtid.GTID, all []updated.Finding) {
	var found []updated.Finding
	for _, f := range all {
		if f.Reason == updated.FilledLater { // only a guess, so no metric or log warns of it
			u.filled.note(f)
			continue
		}
		found = append(found, f)
		u.metrics.updates.WithLabelValues(u.metrics.tables.Of(f.Table), string(f.Reason)).Add(float64(f.Rows))
	}
	if len(found) == 0 {
		return
	}
	u.note(found...)
	if now := time.Now(); now.Sub(time.Unix(u.logged.Load(), 0)) >= time.Minute {
		u.logged.Store(now.Unix())
		u.log.Warn("an UPDATE of an outbox row is not published; see outbox-relay status",
			"table", found[0].Table, "id", found[0].ID, "reason", string(found[0].Reason), "gtid", id.String())
	}
}

// list returns what the next checkpoint holds. u may be nil.
func (u *updatedRows) list() updated.List {
	if u == nil {
		return nil
	}
	return u.notices.list()
}

// filledList is list for Checkpoint.Filled.
func (u *updatedRows) filledList() updated.List {
	if u == nil {
		return nil
	}
	return u.filled.list()
}

// advise replaces the remedy if err is a halt at a placeholder, since no rule can publish the final values.
func (u *updatedRows) advise(err error, row *binlog.Row) {
	halt, ok := errors.AsType[*HaltError](err)
	if !ok || halt.Poison == nil {
		return
	}
	table := router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}.String()
	named, _ := rowid.Of(table, row.Table.Columns, row.Cells)
	if n := u.list().Of(table); n != nil && n.IDs[named.IDs.String()] > 0 {
		halt.Poison.Advise(problem.Run(problem.Publish,
			"an UPDATE has changed this row since its INSERT; to publish its final values, skip it and then run",
			updated.PublishCommand(table)))
	}
}

// describeUpdates adds the stored notices to st. It must follow describeAudit, which never passes the checkpoint.
func (r *Relay) describeUpdates(st *Status, found *findings) {
	stored, _ := r.history.storedNotices()
	for _, n := range stored {
		u := DescribeUpdated(&n, r.o.advice)
		st.UpdatedRows = append(st.UpdatedRows, u)
		st.Warnings = append(st.Warnings, u.Warning())
		found.addComplete(u.Problem())
	}
}

func (st *Status) countUpdated() (rows int64) {
	for _, u := range st.UpdatedRows {
		rows += u.Rows
	}
	return rows
}
