package replay

import (
	"strconv"
	"strings"
	"sync"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowid"
)

// maxIDListBytes bounds the ids of one Unsent, in bytes. Both --ids and the system limit the length of an argument.
const maxIDListBytes = 90 << 10

// UnsentGroup names rows of one table that cannot be published for one reason.
type UnsentGroup struct {
	Table  string   `json:"table"`
	Key    string   `json:"key,omitempty"` // as for --key
	IDs    []string `json:"ids"`           // as for --ids, or the positions of rows that have no id
	Reason string   `json:"reason"`
	Error  string   `json:"error"` // of the first row
	// Deleted is set if the table no longer has the rows, although others may have their ids.
	Deleted bool `json:"deleted,omitempty"`

	byPosition  bool
	idListBytes int // of the list of IDs
}

// Command returns the replay that publishes the rows' present values where q would, or "" if there is none.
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

// rowName is "IDS KEY" with the values of those two flags, or only a position. It is a text so that it can travel with
// a record, whose row is long gone when Kafka rejects it.
type rowName string

// deletedPrefix precedes the name of a row that its table no longer has. An id has such bytes escaped.
const deletedPrefix = "\x00"

func nameOf(row *outboxread.Row) rowName {
	if named, ok := rowid.Of("", row.Table.Columns, row.Cells); ok {
		return rowName(named.IDs.String() + " " + loss.ID(named.Key...))
	}
	return rowName(loss.ID(string(row.Position) + "#" + strconv.Itoa(row.Number)))
}

// unsentCollector collects rows. Its add is safe for concurrent use, because Kafka's rejections arrive during the read.
type unsentCollector struct {
	mu     sync.Mutex
	groups []*UnsentGroup
}

func (r *unsentCollector) add(table string, name rowName, reason string, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	text, deleted := strings.CutPrefix(string(name), deletedPrefix)
	id, key, hasID := strings.Cut(text, " ")
	for _, u := range r.groups {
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
