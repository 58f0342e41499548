// Package rowlist lists the outbox rows whose event the binlog shows as an UPDATE, which is not published. Skipped rows
// are listed in the same way, with their poison reasons.
package rowlist

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// The bounds of a List, which is part of every checkpoint.
const (
	MaxRows   = 1000
	maxBytes  = 48 << 10 // of the ids
	maxTables = 100
	maxTopics = 8 // of one notice
)

// Reason says why an UPDATE looks like an event.
type Reason string

// The reasons.
const (
	NewKey       Reason = "new_key"
	Placeholder  Reason = "placeholder"
	PendingAgain Reason = "pending_again"
	// FilledLater is a guess, so its rows have a list of their own.
	FilledLater Reason = "filled_later"
)

var reasonTexts = map[Reason]string{
	NewKey:       "changed the primary key, as a REPLACE can",
	Placeholder:  "changed the record in the transaction of its INSERT",
	PendingAgain: "set a marked row back to pending",
}

// Finding is one updated row, or several whose ids are unknown.
type Finding struct {
	Table  string
	Reason Reason
	Key    []string // as in loss.Rows
	ID     string   // a result of loss.ID, or empty
	Rows   int64
	Topic  string // of the record before the update; empty if it is unknown
	Trail  Trail  // describes the ids of several rows; see Merge
}

// Notice is the updated rows of one table. Findings are numbered, so that a dismissal leaves the later ones.
type Notice struct {
	Table   string           `json:"table"` // empty for all tables beyond maxTables
	Since   time.Time        `json:"since"`
	Reasons []Reason         `json:"reasons"`
	Last    int64            `json:"last"` // the number of the latest finding
	Key     []string         `json:"key,omitempty"`
	IDs     map[string]int64 `json:"ids,omitempty"` // each with the number of its latest finding
	// Unlisted counts the updates of rows that have no id, or for which there was no room.
	Unlisted     int64 `json:"unlisted,omitempty"`
	LastUnlisted int64 `json:"last_unlisted,omitempty"`
	// Trail is what is known of the unlisted rows' ids. Release 0.8.0 drops it.
	Trail Trail `json:"trail,omitzero"`
	// Topics are those of all findings so far. It is nil if any is unknown, or if they are too many.
	Topics []string `json:"topics,omitempty"`
}

const (
	listedSuffix = "-listed" // ends an id that leaves the unlisted rows
	rowSuffix    = "-row"    // ends one that leaves all other rows
)

func (n *Notice) prefix() string {
	return fmt.Sprintf("%08x-", crc32.ChecksumIEEE(fmt.Append(nil, n.Table, n.Since.UnixNano())))
}

// ID returns the argument of List.Without for all the findings so far.
func (n *Notice) ID() string { return n.prefix() + strconv.FormatInt(n.Last, 10) }

// ListedID is like ID for the findings of Rows.
func (n *Notice) ListedID() string { return n.ID() + listedSuffix }

// RowID is like ID for one of the listed rows.
func (n *Notice) RowID(id string) string {
	return n.prefix() + strconv.FormatInt(n.IDs[id], 10) + rowSuffix
}

// SameNotice reports whether two ids are of one notice.
func SameNotice(a, b string) bool {
	prefix, _, _ := strings.Cut(a, "-")
	return strings.HasPrefix(b, prefix+"-")
}

// Count returns the number of rows. An unlisted row counts once for each of its updates.
func (n *Notice) Count() int64 { return int64(len(n.IDs)) + n.Unlisted }

// Within reports whether another notice lists every row of n.
func (n *Notice) Within(other Notice) bool {
	for id := range n.IDs {
		if _, listed := other.IDs[id]; !listed {
			return false
		}
	}
	return n.Unlisted == 0 && n.Table == other.Table && slices.Equal(n.Key, other.Key)
}

// Rows returns the listed rows.
func (n *Notice) Rows() loss.Rows {
	return loss.Rows{Table: n.Table, Key: n.Key, IDs: loss.NewIDs(slices.Collect(maps.Keys(n.IDs))...)}
}

// FirstIDs returns the few ids that a message shows.
func (n *Notice) FirstIDs() []string {
	const shown = 5
	var first []string
	for id, number := range n.IDs {
		at, _ := slices.BinarySearchFunc(first, number, func(id string, x int64) int { return cmp.Compare(n.IDs[id], x) })
		first = slices.Insert(first, at, id)
		first = first[:min(len(first), shown)]
	}
	return first
}

// Named returns the count, the table and the first ids.
func (n *Notice) Named() string {
	rows := quote.Count(n.Count(), "row") + " of " + cmp.Or(n.Table, "other tables")
	if ids := n.FirstIDs(); len(ids) > 0 {
		if n.Count() > int64(len(ids)) {
			ids = append(ids, "...")
		}
		rows += fmt.Sprintf(" (%s %s)", cmp.Or(strings.Join(n.Key, "/"), "id"), strings.Join(ids, ", "))
	}
	return rows
}

// Message says what happened to updated rows, and to which.
func (n *Notice) Message() string {
	var reasons []string
	for _, r := range n.Reasons {
		reasons = append(reasons, cmp.Or(reasonTexts[r], string(r)))
	}
	text := fmt.Sprintf("an UPDATE of %s was not published; it %s", n.Named(), strings.Join(reasons, ", or "))
	if n.Unlisted > 0 {
		text += fmt.Sprintf("; the ids of %d are not stored, so the retention deletes no rows", n.Unlisted)
	}
	return quote.Terminal(text)
}

// PublishCommand returns the command that publishes a table's listed rows.
func PublishCommand(table string) string {
	return "outbox-relay replay --table " + quote.Shell(table) + " --updated"
}

// VerifyCommand returns the command that finds the unlisted rows, or "" if there are none.
func (n *Notice) VerifyCommand() string {
	switch {
	case n.Unlisted == 0:
		return ""
	case n.Table == "":
		return "outbox-relay verify --from table"
	}
	return "outbox-relay verify --from table --table " + quote.Shell(n.Table)
}

// List has at most one notice for each table. It is immutable.
type List []Notice

// Of returns the notice that may cover rows of a table, or nil. A rule may spell the table in another case.
func (l List) Of(table string) *Notice {
	i := l.index(table)
	if i < 0 {
		i = slices.IndexFunc(l, func(n Notice) bool { return strings.EqualFold(n.Table, table) })
	}
	if i < 0 {
		i = l.index("")
	}
	if i < 0 {
		return nil
	}
	return &l[i]
}

func (l List) index(table string) int {
	return slices.IndexFunc(l, func(n Notice) bool { return n.Table == table })
}

func (l List) clone() List {
	l = slices.Clone(l)
	for i := range l {
		ids := make(map[string]int64, len(l[i].IDs))
		maps.Copy(ids, l[i].IDs)
		l[i].IDs = ids
		l[i].Reasons = slices.Clone(l[i].Reasons)
	}
	return l
}

// With returns the list with more findings.
func (l List) With(found []Finding, now time.Time) List { return l.WithAtMost(MaxRows, found, now) }

// WithAtMost is With for a list that keeps fewer ids.
func (l List) WithAtMost(maxIDs int, found []Finding, now time.Time) List {
	l = l.clone()
	var rows, size int
	for _, n := range l {
		rows += len(n.IDs)
		for id := range n.IDs {
			size += len(id)
		}
	}
	for _, f := range found {
		if len(l) >= maxTables && l.index(f.Table) < 0 {
			f = Finding{Reason: f.Reason, Rows: f.Rows}
		}
		if l.index(f.Table) < 0 {
			l = append(l, Notice{Table: f.Table, Since: now.UTC(), Key: f.Key, IDs: map[string]int64{}})
		}
		n := &l[l.index(f.Table)]
		if n.add(f, rows < maxIDs && size+len(f.ID) <= maxBytes) {
			rows++
			size += len(f.ID)
		}
	}
	return l
}

// add reports whether it has listed a new id, for which it needs room.
func (n *Notice) add(f Finding, room bool) bool {
	n.addTopic(f.Topic)
	n.Last++
	if !slices.Contains(n.Reasons, f.Reason) {
		n.Reasons = append(n.Reasons, f.Reason)
	}
	_, listed := n.IDs[f.ID]
	hasUsableID := f.ID != "" && slices.Equal(f.Key, n.Key)
	fits := listed || room
	if !hasUsableID || !fits {
		n.extendTrail(f)
		n.Unlisted += f.Rows
		n.LastUnlisted = n.Last
		return false
	}
	n.IDs[f.ID] = n.Last
	return !listed
}

func (n *Notice) addTopic(topic string) {
	unknown := n.Last > 0 && n.Topics == nil
	switch {
	case unknown, slices.Contains(n.Topics, topic):
	case topic == "", len(n.Topics) == maxTopics:
		n.Topics = nil
	default:
		n.Topics = append(slices.Clip(n.Topics), topic)
	}
}

// Without returns the list without the findings of an id, and whether it had any.
func (l List) Without(id string) (List, bool) {
	i := slices.IndexFunc(l, func(n Notice) bool { return strings.HasPrefix(id, n.prefix()) })
	if i < 0 {
		return l, false
	}
	number, onlyListed := strings.CutSuffix(strings.TrimPrefix(id, l[i].prefix()), listedSuffix)
	number, onlyOne := strings.CutSuffix(number, rowSuffix)
	through, err := strconv.ParseInt(number, 10, 64)
	if err != nil || through > l[i].Last {
		return l, false
	}
	rest := l.clone()
	n := &rest[i]
	maps.DeleteFunc(n.IDs, func(_ string, number int64) bool { return number == through || number < through && !onlyOne })
	if !onlyListed && !onlyOne && n.LastUnlisted <= through {
		n.Unlisted, n.Trail = 0, Trail{}
	}
	if n.Count() == 0 {
		return slices.Delete(rest, i, i+1), true
	}
	return rest, n.Count() < l[i].Count()
}

// Equal reports whether two states of one list are the same.
func (l List) Equal(other List) bool {
	return slices.EqualFunc(l, other, func(a, b Notice) bool { return a.ID() == b.ID() && a.Count() == b.Count() })
}
