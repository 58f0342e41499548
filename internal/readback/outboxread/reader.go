// Package outboxread reads past outbox rows, from their tables or from the binlog, and builds their records. It only
// reads, so it is safe beside a running relay. Unlike the relay it gives up when a server stays unreachable.
package outboxread

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// queryTimeout bounds a small statement, and the attempts to reconnect to the binlog.
const queryTimeout = 30 * time.Second

// Reader reads one source. One goroutine uses it.
type Reader struct {
	Login    mysqlconn.Login // of one server
	Replica  bool            // it is not the primary
	Tables   []Table         // that exist now
	FoldCase bool            // it ignores the case of table names
	Router   *router.Router
	Encoder  relay.Encoder // may be nil
	RowLimit int64
	Binlog   *Binlog // nil in poll mode

	// LockWait, if set, bounds how long ReadTable waits for a locked table.
	LockWait time.Duration
	TempDir  string         // for the keys of a table whose order has no index
	Meter    *rowscan.Meter // follows each table that is read; may be nil
	Progress *Progress      // of a command; may be nil

	// Conn, if set, is a connection to the server that saves Executed a login.
	Conn *mysqlconn.Conn

	// Unread, if set, is called for transactions whose rows the binlog does not show, such as statement-format writes.
	OnUnreadable func(loss.Loss)

	// Renames let rows of the binlog be read under the names that their tables and columns have now.
	Renames rulehistory.Renames

	allowedMissing json.RawMessage // see Excuse
	bindings       map[*event.Table]binding
	unchanged      unchangedColumns // that readWithCurrentColumns has proved
}

// binding is the result of binding the rules to a layout. Earlier rules may fail for every row of a table.
type binding struct {
	rules *router.Binding
	err   error
}

// Binlog opens the server's binlog under a replica identity that no relay has.
type Binlog struct {
	// PositionAt returns a position before the transactions since t, or the oldest position for the zero time. It
	// returns ErrPurged if the binlog does not go back to t.
	PositionAt func(ctx context.Context, t time.Time) (*gtid.Set, error)
	Open       func(start *gtid.Set, hooks relay.SourceHooks) (relay.Source, error)
	// ResumeAfterGaps find the positions, oldest first, at which ReadBinlog goes on if it cannot read a part of
	// source.binlog_dir. It reports that part to Reader.Unread. Without them it fails there.
	ResumeAfterGaps []func(context.Context) (*gtid.Set, error)
}

// ErrPurged means that the binlog begins after the requested time.
var ErrPurged = errors.New("the binlog does not go back to --since")

// Table says how a table is read.
type Table struct {
	Name      binlog.TableName
	OrderBy   string // snapshot.order_by
	JSONTypes bool   // see snapshot.Table
	// CreatedAt and Timestamp, the rule's timestamp column, are the candidates for a row's time.
	CreatedAt, Timestamp string
	TimestampZone        *time.Location // of Timestamp; other DATETIME columns are in that of Policy
	Policy               outbox.Policy
	ClaimColumns         []string // that polling changes
	ClaimedStatus        string   // the status of a row that is being polled; empty in binlog mode
}

// MayHaveDeleted reports whether the relay may have deleted rows that were written since a time.
func (t *Table) MayHaveDeleted(since time.Time) bool {
	kept := t.Policy.Retention + t.Policy.Delay // only one of them is set
	return t.Policy.Deletes() && (kept == 0 || time.Since(since) > kept)
}

// MarksTimeIn reports whether marking writes the time of publication into a column.
func (t *Table) MarksTimeIn(column string) bool {
	return t.Policy.Action == outbox.Mark &&
		strings.EqualFold(column, cmp.Or(t.Policy.Columns.PublishedAt, "published_at"))
}

// Selection narrows the rows. The zero value selects all.
type Selection struct {
	Since, Until time.Time        // Since <= time < Until
	TimeColumn   string           // empty for created_at, or else the rule's timestamp column
	Where        string           // SQL; not for the binlog
	Table        router.TableName // or a pattern
	// ID selects rows by the text of IDColumn, which is by default id, or else the primary key. It may have a path;
	// see CutPath.
	ID, IDColumn string
	IDs          *IDSelection // may be nil
}

// HasTimeRange reports whether s has a time range.
func (s *Selection) HasTimeRange() bool { return !s.Since.IsZero() || !s.Until.IsZero() }

// Covers reports whether s includes rows of a table.
func (s *Selection) Covers(table binlog.TableName) bool {
	if s.IDs != nil && s.IDs.forTable(table) == nil {
		return false
	}
	return s.Table == router.TableName{} || s.Table.Covers(router.TableName(table), false)
}

// Row is an outbox row. It is valid while it is visited.
type Row struct {
	binlog.Row

	Position []byte
	ID       []byte // human-readable; empty for a binlog row without an id column
	Serial   uint64 // its AUTO_INCREMENT value, if the caller has set it
	KeyAsID  bool   // the table has no id column, and ID is the row's key
	// Micros is the commit time of a binlog row, and otherwise the row's time column; 0 without one.
	Micros       int64
	AssumedZone  bool      // Micros rests on the application writing the server's time zone
	TimeMatch    TimeMatch // whether it is in the time range
	FromBinlog   bool
	Ordered      bool // the table's rows come in the order in which they were written
	State        State
	LooksSent    bool   // it is Unmarked, but has an outbox.SentMark
	Mutable      []int  // columns that the relay may have changed since the INSERT
	StatusColumn string // the name of one of them; empty if there is none

	publishedAt *timeColumn // nil if there is none
}

// TableOf returns the name that a row's table has in Tables. A row of the binlog has the spelling of its rule.
func (r *Reader) TableOf(row *Row) binlog.TableName {
	name := r.currentTableName(row)
	for i := 0; r.FoldCase && row.FromBinlog && i < len(r.Tables); i++ {
		if t := r.Tables[i].Name; strings.EqualFold(t.Name, name.Name) && strings.EqualFold(t.Schema, name.Schema) {
			return t
		}
	}
	return name
}

// currentTableName returns the name of a row's table, or the one that it has got since if that has rules.
func (r *Reader) currentTableName(row *Row) binlog.TableName {
	name := router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}
	if now := r.Renames.NameNow(name, row.Micros); row.FromBinlog && now != name && r.hasRules(now) {
		name = now
	}
	return binlog.TableName(name)
}

func (r *Reader) hasRules(table router.TableName) bool {
	return slices.ContainsFunc(r.Router.Tables(), func(rule router.TableName) bool { return rule.Covers(table, true) })
}

// RoutedName returns the name that the rules see for a table. In binlog mode that is the spelling of a rule which names
// it, even if the server has another.
func (r *Reader) RoutedName(table binlog.TableName) binlog.TableName {
	if r.FoldCase && r.Binlog != nil {
		for _, rule := range r.Router.Tables() {
			if !rule.IsPattern() && rule.Covers(router.TableName(table), true) {
				return binlog.TableName(rule)
			}
		}
	}
	return table
}

// WithRules returns a copy of r that builds records with other rules.
func (r *Reader) WithRules(rules *router.Router, encoder relay.Encoder) *Reader {
	other := *r
	other.Router, other.Encoder = rules, encoder
	other.bindings = nil
	return &other
}

// Route fills rec as [router.Router.Route] does, taking micros for the commit time.
func (r *Reader) Route(row *Row, micros int64, rec *router.Record) (router.Outcome, error) {
	b, err := r.bindingOf(row)
	if err != nil {
		return 0, err
	}
	meta := router.Meta{Position: row.Position, CommitMicros: micros, Size: int64(row.Size), Limit: row.Limit}
	return r.Router.Route(b, row.Cells, meta, row.Number, rec)
}

// ReadsMutable reports whether the rules use a column of a row that the relay may have changed.
func (r *Reader) ReadsMutable(row *Row) bool {
	if len(row.Mutable) == 0 {
		return false
	}
	b, err := r.bindingOf(row)
	return err == nil && slices.ContainsFunc(row.Mutable, b.Reads)
}

func (r *Reader) bindingOf(row *Row) (*router.Binding, error) {
	if b, ok := r.bindings[row.Table]; ok {
		return b.rules, b.err
	}
	table := *row.Table
	name := binlog.TableName{Schema: table.Schema, Name: table.Name}
	if !r.hasRules(router.TableName(name)) {
		name = r.currentTableName(row)
	}
	name = r.RoutedName(name)
	table.Schema, table.Name = name.Schema, name.Name
	b, err := r.Renames.Bind(r.Router, &table)

	if r.bindings == nil || len(r.bindings) > 1000 {
		r.bindings = map[*event.Table]binding{}
	}
	r.bindings[row.Table] = binding{b, err}
	return b, err
}

// Encode frames a routed record for Schema Registry, if its rule asks for that. The error may be a *router.Poison.
func (r *Reader) Encode(ctx context.Context, rec *router.Record) error {
	if r.Encoder == nil {
		return nil
	}
	return r.Encoder.Encode(ctx, rec)
}

// Record builds the record with which a row is published again. A row from a table has the current time, as in a
// snapshot. It returns false for an ignored row, and a *router.Poison for one that has no record.
func (r *Reader) Record(ctx context.Context, row *Row, rec *router.Record) (bool, error) {
	micros := row.Micros
	if !row.FromBinlog {
		micros = time.Now().UnixMicro()
	}
	if outcome, err := r.Route(row, micros, rec); outcome != router.Routed {
		return false, err
	}
	err := r.Encode(ctx, rec)
	return err == nil, err
}

// BatchSize returns the size of an uncompressed batch with one record, in bytes, rounded up.
func BatchSize(rec *router.Record) int {
	const batchFraming, headerFraming = 80, 4
	size := batchFraming + len(rec.Key) + len(rec.Value)
	for _, h := range rec.Headers {
		size += headerFraming + len(h.Key) + len(h.Value)
	}
	return size
}
