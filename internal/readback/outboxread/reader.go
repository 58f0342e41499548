// Package outboxread reads past outbox rows, from their tables or from the binlog, and builds their Kafka records. The
// audit, the sweeper and commands such as verify and replay need those rows to compare them with Kafka or to publish
// them again. The package never writes, so it is safe to use while a relay is running. Unlike the relay, it returns an
// error when a server stays unreachable.
//
// A caller passes a Selection to Reader.ReadTable (read_table.go) or Reader.ReadBinlog (read_binlog.go). Both call a
// function for each selected Row. This file defines these types, and the methods that turn a Row into a record.
//
// A row's table can have three names. TableOf returns the name under which results are reported, currentTableName
// applies only the renames, and RoutedName returns only the spelling that goes into a record.
package outboxread

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// queryTimeout limits how long a small statement may take, and how long a binlog read keeps trying to reconnect.
const queryTimeout = 30 * time.Second

// Reader reads the outbox rows of one source from one of its MySQL servers. It is not safe for concurrent use.
type Reader struct {
	Login    mysqlconn.Login // the server's address and credentials
	Replica  bool            // the server is not the primary
	Tables   []Table         // the outbox tables that currently exist
	FoldCase bool            // the server ignores the case of table names
	Router   *router.Router  // turns rows into records
	Encoder  sink.Encoder    // encodes records for the Schema Registry; may be nil
	RowLimit int64           // the largest row that is read in full, in bytes
	Binlog   *Binlog         // nil in poll mode

	// OtherOutboxes are outbox tables or patterns that are not read. A change to them leaves Row.Alone set.
	OtherOutboxes []catalog.TableName

	// LockWait limits how long ReadTable waits for a locked table. Zero sets no limit of its own.
	LockWait time.Duration
	// TempDir is the directory in which keys are sorted, if a table is read in an order that has no index.
	TempDir  string
	Meter    *rowscan.Meter // measures the progress through each table; may be nil
	Progress *Progress      // shows the progress of a command to the user; may be nil

	// Conn is an optional open connection to the server. Executed uses it to avoid logging in again.
	Conn *mysqlconn.Conn

	// OnUnreadable, if set, is called for transactions whose rows cannot be read from the binlog, such as writes that were
	// logged in statement format.
	OnUnreadable func(loss.Loss)

	// Renames lists the renamed tables and columns, so that older rows in the binlog can be read under the current names.
	Renames rulehistory.Renames

	allowedMissing json.RawMessage          // the transactions that a Tail's server need not have
	bindings       map[*event.Table]binding // the cache of bindingOf
	plain          *Reader                  // the result of WithoutPadding
	omitsPadding   bool                     // this Reader is such a result
	unchanged      unchangedColumns         // a stretch of the binlog in which no outbox table changed its columns
}

// binding is the cached result of matching the rules to the columns of one table. An error is cached too, because the
// rules of an earlier rule period may fail in the same way for every row of the table.
type binding struct {
	rules *router.Binding
	err   error
}

// Binlog has the functions that give a Reader access to the server's binlog. They connect under a replica identity that
// no relay uses, so the server does not disconnect a running relay.
type Binlog struct {
	// PositionAt returns a position from which a read includes all transactions committed since t. For the zero time, it
	// returns the oldest position. It returns ErrPurged if the binlog does not go back to t.
	PositionAt func(ctx context.Context, t time.Time) (*gtid.Set, error)
	// Open returns a source of the transactions that follow start.
	Open func(start *gtid.Set, hooks binlog.Hooks, tables TableChoice) (binlog.TransactionReader, error)
	// ResumeAfterGaps is for a binlog that includes the archived files in source.binlog_dir, some of which may be missing
	// or unreadable. Each function returns a position at which ReadBinlog can continue after such a gap, and the oldest
	// position comes first. ReadBinlog reports the gap to Reader.OnUnreadable. If the list is empty, ReadBinlog fails at
	// the gap.
	ResumeAfterGaps []func(context.Context) (*gtid.Set, error)
}

// ErrPurged means that the binlog begins after the requested time.
var ErrPurged = errors.New("the binlog does not go back to --since")

// Table has the settings with which one outbox table is read.
type Table struct {
	Name      catalog.TableName
	OrderBy   string // the column in order_by; if it is empty, Scan decides the order
	JSONTypes bool   // look up the types of ambiguous JSON values; see snapshot.Table
	// CreatedAt and Timestamp name the columns that can supply a row's time. Timestamp is the rule's timestamp column,
	// which is used if the table has no usable CreatedAt column.
	CreatedAt, Timestamp string
	TimestampZone        *time.Location // the zone of Timestamp; other DATETIME columns use Policy.Zone
	Policy               outbox.Policy  // the table's after_publish setting
	ClaimColumns         []string       // the columns that the poller sets when it claims a row
	ClaimedStatus        string         // the status of a row that the poller has claimed; empty in binlog mode
}

// MayHaveDeleted reports whether the cleanup may already have deleted rows that were written after since. That is so if
// the policy deletes rows at once, or keeps them for less time than has elapsed since then. Rows are kept either for
// Policy.Retention after they are marked, or for Policy.Delay before a delayed delete.
func (t *Table) MayHaveDeleted(since time.Time) bool {
	kept := t.Policy.Retention + t.Policy.Delay // at most one of the two is set
	return t.Policy.Deletes() && (kept == 0 || time.Since(since) > kept)
}

// MarksTimeIn reports whether the relay writes the time of publication into column when it marks a row.
func (t *Table) MarksTimeIn(column string) bool {
	return t.Policy.Action == outbox.Mark &&
		strings.EqualFold(column, cmp.Or(t.Policy.Columns.PublishedAt, "published_at"))
}

// Selection specifies which rows to read. The zero value selects all rows.
type Selection struct {
	Since, Until time.Time        // selects Since <= time < Until; a zero time sets no bound
	TimeColumn   string           // overrides Table.CreatedAt and Table.Timestamp
	Where        string           // an SQL condition, which only ReadTable applies
	Table        router.TableName // a table name or a pattern
	// ID, if set, selects the rows whose IDColumn has this text. IDColumn defaults to the column named id, or else to the
	// primary key. IDColumn may include a JSON path, as in payload:$.id.
	ID, IDColumn string
	// OtherIDColumns are further columns in which a row may have ID. ReadTable searches only IDColumn, because each
	// column needs its own index.
	OtherIDColumns []string
	IDs            *IDSelection // selects a list of ids for each table; may be nil
}

// HasTimeRange reports whether s has a time range.
func (s *Selection) HasTimeRange() bool { return !s.Since.IsZero() || !s.Until.IsZero() }

// Covers reports whether s includes rows of a table. If s lists ids, the table must have an entry in s.IDs. If s.Table
// is set, it must match the table, including the case of its name.
func (s *Selection) Covers(table catalog.TableName) bool {
	if s.IDs != nil && s.IDs.forTable(table) == nil {
		return false
	}
	return s.Table == router.TableName{} || s.Table.Covers(router.TableName(table), false)
}

// Row is an outbox row. A row from the binlog has the values and names of its INSERT, and a row from a table has those
// of today. Binlog mode has both kinds of rows, and poll mode only rows from tables. A Reader reuses the Row and its
// slices, so they are valid only during the call that receives them.
type Row struct {
	binlog.Row

	// Position is the GTID of a row from the binlog. For a row from a table, it has the table's name and the row's key.
	Position []byte
	ID       []byte // the id as text; empty for a row from the binlog that has no id column
	Serial   uint64 // the row's AUTO_INCREMENT value; this package leaves it for the caller to set
	KeyAsID  bool   // the table has no id column, so ID has the row's key instead

	// Micros is the commit time of a row from the binlog, or the time column's value for a row from a table. It is in Unix
	// microseconds, and is 0 if the row has no time.
	Micros       int64
	AssumedZone  bool      // Micros is correct only if the application writes in the server's time zone
	TimeMatch    TimeMatch // how certain it is that the row is in the selected time range
	FromBinlog   bool
	Alone        bool   // the row is from the binlog, and its transaction changed only outbox tables
	Ordered      bool   // the rows of this table are visited in the order in which they were written
	State        State  // what the row's status columns record
	LooksSent    bool   // State is Unmarked, but a column suggests that an existing publisher has sent the row
	Mutable      []int  // the indexes of the columns that the relay may have changed since the INSERT
	StatusColumn string // the name of the status column; empty if there is none

	publishedAt *timeColumn // the column in which marking stores the time; nil if there is none
}

// FullPosition returns Position with the row's number, such as "uuid:413#0". The relay reports rows in this form.
func (r *Row) FullPosition() string { return string(r.Position) + "#" + strconv.Itoa(r.Number) }

// TableOf returns the name under which a row's table is listed in r.Tables. That can differ from the name in a row from
// the binlog, because the table may have been renamed, and because such a row spells the name as its rule does. If
// r.Tables has no such table, as after a DROP, the result is that of currentTableName.
func (r *Reader) TableOf(row *Row) catalog.TableName {
	name := r.currentTableName(row)
	for i := 0; r.FoldCase && row.FromBinlog && i < len(r.Tables); i++ {
		if t := r.Tables[i].Name; strings.EqualFold(t.Name, name.Name) && strings.EqualFold(t.Schema, name.Schema) {
			return t
		}
	}
	return name
}

// currentTableName returns the name of a row's table. If the row is from the binlog and the table was renamed after the
// row's commit, the result is the new name, provided that a rule covers the new name. Renames.NameNow applies, in
// order, all renames since the given commit time. A row from a table already has the current name.
func (r *Reader) currentTableName(row *Row) catalog.TableName {
	name := router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}
	if now := r.Renames.NameNow(name, row.Micros); row.FromBinlog && now != name && r.hasRules(now) {
		name = now
	}
	return catalog.TableName(name)
}

// hasRules reports whether any rule covers the table, ignoring case.
func (r *Reader) hasRules(table router.TableName) bool {
	return slices.ContainsFunc(r.Router.Tables(), func(rule router.TableName) bool { return rule.Covers(table, true) })
}

// RoutedName returns the table name that the relay passes to the router. The spelling matters, because the name can
// become part of a record. In binlog mode, on a server that ignores case, the relay uses the spelling of the rule that
// names the table: for the rule shop.Outbox, the table shop.outbox is routed as shop.Outbox.
func (r *Reader) RoutedName(table catalog.TableName) catalog.TableName {
	if r.FoldCase && r.Binlog != nil {
		for _, rule := range r.Router.Tables() {
			if !rule.IsPattern() && rule.Covers(router.TableName(table), true) {
				return catalog.TableName(rule)
			}
		}
	}
	return table
}

// WithRules returns a copy of r that builds records with other rules, such as those of an earlier rule period. The copy
// has its own cache of bindings, but shares everything else with r, including Conn.
func (r *Reader) WithRules(rules *router.Router, encoder sink.Encoder) *Reader {
	other := *r
	other.Router, other.Encoder = rules, encoder
	other.bindings, other.plain = nil, nil
	return &other
}

// WithoutPadding returns a Reader with the same rules that ignores the [event.Display] of every column.
func (r *Reader) WithoutPadding() *Reader {
	if r.plain == nil {
		r.plain = r.WithRules(r.Router, r.Encoder)
		r.plain.omitsPadding = true
	}
	r.plain.Renames = r.Renames // the caller may have changed them
	return r.plain
}

// Route fills rec with the row's record, as [router.Router.Route] does, but does not encode it. It uses micros as the
// commit time, because row.Micros is a commit time only for a row from the binlog. The outcome is one of these:
//   - Routed: rec is complete, and the error is nil.
//   - Ignored: the rules ignore the row. There is no record and no error.
//   - Unmatched or Rejected: the error is a *router.Poison, and rec has the parts that could be rendered.
//   - 0: the error says that the row's columns do not fit the rules, and rec is unchanged.
func (r *Reader) Route(row *Row, micros int64, rec *router.Record) (router.Outcome, error) {
	b, err := r.bindingOf(row)
	if err != nil {
		return 0, err
	}
	meta := router.Meta{Position: row.Position, CommitMicros: micros, Size: int64(row.Size), Limit: row.Limit}
	return r.Router.Route(b, row.Cells, meta, row.Number, rec)
}

// ReadsMutable reports whether the row's record depends on a column that the relay may have changed since the INSERT.
// It returns false if the row's columns do not fit the rules, because such a row has no record. Route returns that
// error.
func (r *Reader) ReadsMutable(row *Row) bool {
	if len(row.Mutable) == 0 {
		return false
	}
	b, err := r.bindingOf(row)
	return err == nil && slices.ContainsFunc(row.Mutable, b.Reads)
}

// bindingOf returns the rules for a row's table, matched to the columns that the row has. The result is cached by the
// pointer row.Table, so the first row with that pointer decides the table's name for the later rows.
func (r *Reader) bindingOf(row *Row) (*router.Binding, error) {
	if b, ok := r.bindings[row.Table]; ok {
		return b.rules, b.err
	}

	// Bind under the name that the rules expect. A row from before a rename keeps its old table name if a rule still
	// covers that name, although TableOf may report the row under the new name. Renames.Bind also finds a column under its
	// other names, if the column was renamed.
	table := *row.Table
	name := catalog.TableName{Schema: table.Schema, Name: table.Name}
	if !r.hasRules(router.TableName(name)) {
		name = r.currentTableName(row)
	}
	name = r.RoutedName(name)
	table.Schema, table.Name = name.Schema, name.Name
	if r.omitsPadding {
		table.Columns = slices.Clone(table.Columns)
		for i := range table.Columns {
			table.Columns[i].Display = event.Display{}
		}
	}
	b, err := r.Renames.Bind(r.Router, &table)

	// Every scan and every schema change adds a key, so the cache is emptied when it has grown large.
	if r.bindings == nil || len(r.bindings) > 1000 {
		r.bindings = map[*event.Table]binding{}
	}
	r.bindings[row.Table] = binding{b, err}
	return b, err
}

// Encode converts a routed record to the Schema Registry's format, if its rule has a schema. The error may be a
// *router.Poison.
func (r *Reader) Encode(ctx context.Context, rec *router.Record) error {
	if r.Encoder == nil {
		return nil
	}
	return r.Encoder.Encode(ctx, rec)
}

// Record routes and encodes a row that is to be published again, and reports whether rec has its record. It returns
// false and no error if the rules ignore the row. Otherwise false comes with the error of Route or Encode, which is a
// *router.Poison for a poison row. A row from a table has no commit time, so the current time is used, as in a
// snapshot.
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

// BatchSize returns a slight overestimate of the size of an uncompressed Kafka batch that contains only rec, in bytes.
func BatchSize(rec *router.Record) int {
	const batchFraming, headerFraming = 80, 4
	size := batchFraming + len(rec.Key) + len(rec.Value)
	for _, h := range rec.Headers {
		size += headerFraming + len(h.Key) + len(h.Value)
	}
	return size
}
