package replay

import (
	"strings"
	"sync"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowid"
)

// This file collects the rows that a replay could not publish. A replay continues after such a row, so the operator
// needs a list of them, and a way to publish just those rows after correcting them. The rows are grouped by table and
// reason, and each group can print its own command, such as "outbox-relay replay --from table --table shop.outbox --ids
// 7,9". The selector adds the rows that have no valid record, and Replayer.Run adds those that Kafka rejects.

// maxIDListBytes limits the size of one group's list of ids. The list becomes the argument of --ids, and both that flag
// and the operating system limit the length of an argument. Further rows start a new group.
const maxIDListBytes = 90 << 10

// UnsentGroup lists rows of one table that could not be published for the same reason.
type UnsentGroup struct {
	Table  string   `json:"table"`
	Key    string   `json:"key,omitempty"` // the key columns in the format of --key; empty for the column id
	IDs    []string `json:"ids"`           // in the format of --ids, or the positions of rows that have no id
	Reason string   `json:"reason"`
	Error  string   `json:"error"` // the error of the first row
	// Deleted is set if the rows are no longer in the table. Newer rows may have the same ids.
	Deleted bool `json:"deleted,omitempty"`

	byPosition  bool // IDs has positions instead of ids
	idListBytes int  // the length of IDs as a comma-separated list
}

// Command returns the replay command that publishes the group's rows with their current values from the table, with the
// same topic flags as q. It returns "" if the rows have no ids or are deleted.
func (u *UnsentGroup) Command(q Request) string {
	if u.byPosition || u.Deleted {
		return ""
	}

	words := []string{"outbox-relay replay --from table"}
	for _, flag := range []struct{ name, value string }{
		{"table", u.Table}, {"topic", q.Topic}, {"only-topic", q.OnlyTopic},
		{"key", u.Key}, {"ids", loss.NewIDs(u.IDs...).String()},
	} {
		if flag.value != "" {
			words = append(words, "--"+flag.name, quote.Shell(flag.value))
		}
	}
	return strings.Join(words, " ")
}

// rowName identifies a row as "ID KEY", with the values for --ids and --key. For a row without an id, it is the row's
// position and has no space. It is a string so that it can be attached to the record, because the row itself is no
// longer in memory when Kafka rejects the record.
type rowName string

// deletedPrefix precedes the rowName of a row that is no longer in its table. It cannot be confused with the start of
// an id, because ids are percent-encoded.
const deletedPrefix = "\x00"

// nameOf returns the rowName of a row. rowid.Of finds the row's id in its primary key or its column id, and needs no
// table name for that. loss.ID percent-encodes its arguments, so the id, the key and the position contain no spaces.
func nameOf(row *outboxread.Row) rowName {
	if named, ok := rowid.Of("", row.Table.Columns, row.Cells); ok {
		return rowName(named.IDs.String() + " " + loss.ID(named.Key...))
	}
	return rowName(loss.ID(row.FullPosition()))
}

// unsentCollector groups the rows that could not be published. Its method add is safe for concurrent use, because
// Kafka's rejections arrive on another goroutine while rows are still being read.
type unsentCollector struct {
	mu     sync.Mutex
	groups []*UnsentGroup
}

// add puts a row into the first matching group that has space, or into a new group.
func (r *unsentCollector) add(table string, name rowName, reason string, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	text, deleted := strings.CutPrefix(string(name), deletedPrefix)
	id, key, hasID := strings.Cut(text, " ")
	for _, u := range r.groups {
		// One command must serve the whole group, so ids and positions are never mixed, nor are deleted and existing rows.
		sameGroup := u.Table == table && u.Key == key && u.Reason == reason && u.byPosition != hasID && u.Deleted == deleted
		if sameGroup && u.idListBytes+len(id) < maxIDListBytes {
			u.IDs = append(u.IDs, id)
			u.idListBytes += len(id) + 1
			return
		}
	}

	r.groups = append(r.groups, &UnsentGroup{
		Table: table, Key: key, IDs: []string{id}, Reason: reason, Error: cause.Error(), Deleted: deleted,
		byPosition: !hasID, idListBytes: len(id),
	})
}
