package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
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
func (u UpdatedRows) Warning() string {
	text := u.Message
	if u.Publish != "" {
		text += "; to publish the current values, run: " + u.Publish
	}
	if u.Verify != "" {
		text += "; to find the rows whose ids are not stored, run: " + u.Verify
	}
	return text + "; to do without them, set the rule's on_update to ignore, or run: " + u.Dismiss
}

// updatedRows keeps Checkpoint.Updated during a session. What it has not stored, the next session finds again. Safe for
// concurrent use.
type updatedRows struct {
	log     *slog.Logger
	metrics *metrics

	mu      sync.Mutex
	notices updated.List
	recent  []updated.Finding // added to notices in batches, since that copies them
	logged  time.Time
}

func newUpdatedRows(r *Relay, stored updated.List) *updatedRows {
	silenced := func(n updated.Notice) bool {
		table, err := router.ParseTableName(n.Table)
		return err == nil && r.o.Updates.Silences(table, true)
	}
	return &updatedRows{log: r.log, metrics: r.metrics, notices: slices.DeleteFunc(slices.Clone(stored), silenced)}
}

// add records the findings of a transaction, before any checkpoint can pass it.
func (u *updatedRows) add(id gtid.GTID, found []updated.Finding) {
	for _, f := range found {
		u.metrics.updates.WithLabelValues(u.metrics.tables.Of(f.Table), string(f.Reason)).Add(float64(f.Rows))
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.recent = append(u.recent, found...)
	if len(u.recent) >= updated.MaxRows {
		u.merge()
	}
	if time.Since(u.logged) >= time.Minute {
		u.logged = time.Now()
		u.log.Warn("an UPDATE of an outbox row is not published; see outbox-relay status",
			"table", found[0].Table, "id", found[0].ID, "reason", string(found[0].Reason), "gtid", id.String())
	}
}

// merge needs mu.
func (u *updatedRows) merge() {
	if len(u.recent) > 0 {
		u.notices = u.notices.With(u.recent, time.Now())
		u.recent = nil
	}
}

// list returns what the next checkpoint holds. u may be nil.
func (u *updatedRows) list() updated.List {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.merge()
	return u.notices
}

func (u *updatedRows) dismiss(id string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.notices, _ = u.notices.Without(id)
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
		halt.Poison.Hint = "an UPDATE has changed this row since its INSERT; to publish its final values, skip it and " +
			"then run: " + updated.PublishCommand(table)
	}
}

// storedUpdates returns the notices that commands find in the checkpoint.
func (h *history) storedUpdates() updated.List {
	if c := h.last.Load(); c != nil {
		return c.Updated
	}
	return nil
}

// describeUpdates adds the stored notices to st. It must follow describeAudit, which never passes the checkpoint.
func (r *Relay) describeUpdates(st *Status) {
	for _, n := range r.history.storedUpdates() {
		u := DescribeUpdated(&n, r.o.advice)
		st.UpdatedRows = append(st.UpdatedRows, u)
		st.Warnings = append(st.Warnings, u.Warning())
	}
	if a := st.Audit; a != nil && len(st.UpdatedRows) > 0 {
		a.Verified = false
		a.Clean = false
		a.Summary = strings.Replace(a.Summary, "verified through", "checked through", 1)
		a.Summary += fmt.Sprintf(", %d updated and not published", st.countUpdated())
	}
}

func (st *Status) countUpdated() (rows int64) {
	for _, u := range st.UpdatedRows {
		rows += u.Rows
	}
	return rows
}

// hasUpdates reports whether the stored checkpoint has updated rows that id would dismiss.
func (r *Relay) hasUpdates(id string) bool {
	_, found := r.history.storedUpdates().Without(id)
	return found
}

// dismissUpdates is Dismiss for the id of UpdatedRows.
func (r *Relay) dismissUpdates(ctx context.Context, id string) (string, error) {
	for r.hasUpdates(id) {
		if s := r.currentSession(); s != nil {
			s.saver.updates.dismiss(id)
		}
		r.saveSoon()
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return "", r.dismissalNotStored()
		}
	}
	return "dismissed " + quote.Terminal(id), nil
}

func (r *Relay) dismissalNotStored() error {
	return errors.New("the dismissal is not stored yet, so a restart would forget it: " +
		cmp.Or(r.Status().Checkpoint.Error, "the save has not finished"))
}
