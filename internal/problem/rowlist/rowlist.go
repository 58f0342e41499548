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
	MaxRows    = 1000
	maxIDBytes = 48 << 10 // of the ids
	maxTables  = 100
	maxTopics  = 8 // of one notice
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

// Entry is one updated row, or several whose ids are unknown.
type Entry struct {
	Table  string
	Reason Reason
	Key    []string // as in loss.Rows
	ID     string   // a result of loss.ID, or empty
	Rows   int64
	Topic  string           // of the record before the update; empty if it is unknown
	Trail  UnlistedChecksum // describes the ids of several rows; see Merge
}

// TableRows is the updated rows of one table. Findings are numbered, so that a dismissal leaves the later ones.
type TableRows struct {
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
	Trail UnlistedChecksum `json:"trail,omitzero"`
	// Topics are those of all findings so far. It is nil if any is unknown, or if they are too many.
	Topics []string `json:"topics,omitempty"`
}

const (
	listedSuffix = "-listed" // ends an id that leaves the unlisted rows
	rowSuffix    = "-row"    // ends one that leaves all other rows
)

func (t *TableRows) idPrefix() string {
	return fmt.Sprintf("%08x-", crc32.ChecksumIEEE(fmt.Append(nil, t.Table, t.Since.UnixNano())))
}

// ID returns the argument of List.Without for all the findings so far.
func (t *TableRows) ID() string { return t.idPrefix() + strconv.FormatInt(t.Last, 10) }

// ListedID is like ID for the findings of Rows.
func (t *TableRows) ListedID() string { return t.ID() + listedSuffix }

// RowID is like ID for one of the listed rows.
func (t *TableRows) RowID(id string) string {
	return t.idPrefix() + strconv.FormatInt(t.IDs[id], 10) + rowSuffix
}

// SameTableRows reports whether two ids are of one notice.
func SameTableRows(a, b string) bool {
	prefix, _, _ := strings.Cut(a, "-")
	return strings.HasPrefix(b, prefix+"-")
}

// Count returns the number of rows. An unlisted row counts once for each of its updates.
func (t *TableRows) Count() int64 { return int64(len(t.IDs)) + t.Unlisted }

// Within reports whether another notice lists every row of n.
func (t *TableRows) Within(other TableRows) bool {
	for id := range t.IDs {
		if _, listed := other.IDs[id]; !listed {
			return false
		}
	}
	return t.Unlisted == 0 && t.Table == other.Table && slices.Equal(t.Key, other.Key)
}

// Rows returns the listed rows.
func (t *TableRows) Rows() loss.Rows {
	return loss.Rows{Table: t.Table, Key: t.Key, IDs: loss.NewIDs(slices.Collect(maps.Keys(t.IDs))...)}
}

// FirstIDs returns the few ids that a message shows.
func (t *TableRows) FirstIDs() []string {
	const shown = 5
	var first []string
	for id, number := range t.IDs {
		at, _ := slices.BinarySearchFunc(first, number, func(id string, x int64) int { return cmp.Compare(t.IDs[id], x) })
		first = slices.Insert(first, at, id)
		first = first[:min(len(first), shown)]
	}
	return first
}

// Named returns the count, the table and the first ids.
func (t *TableRows) Named() string {
	rows := quote.Count(t.Count(), "row") + " of " + cmp.Or(t.Table, "other tables")
	if ids := t.FirstIDs(); len(ids) > 0 {
		if t.Count() > int64(len(ids)) {
			ids = append(ids, "...")
		}
		rows += fmt.Sprintf(" (%s %s)", cmp.Or(strings.Join(t.Key, "/"), "id"), strings.Join(ids, ", "))
	}
	return rows
}

// Message says what happened to updated rows, and to which.
func (t *TableRows) Message() string {
	var reasons []string
	for _, r := range t.Reasons {
		reasons = append(reasons, cmp.Or(reasonTexts[r], string(r)))
	}
	text := fmt.Sprintf("an UPDATE of %s was not published; it %s", t.Named(), strings.Join(reasons, ", or "))
	if t.Unlisted > 0 {
		text += fmt.Sprintf("; the ids of %d are not stored, so the retention deletes no rows", t.Unlisted)
	}
	return quote.Terminal(text)
}

// PublishCommand returns the command that publishes a table's listed rows.
func PublishCommand(table string) string {
	return "outbox-relay replay --table " + quote.Shell(table) + " --updated"
}

// VerifyCommand returns the command that finds the unlisted rows, or "" if there are none.
func (t *TableRows) VerifyCommand() string {
	switch {
	case t.Unlisted == 0:
		return ""
	case t.Table == "":
		return "outbox-relay verify --from table"
	}
	return "outbox-relay verify --from table --table " + quote.Shell(t.Table)
}

// List has at most one notice for each table. It is immutable.
type List []TableRows

// Of returns the notice that may cover rows of a table, or nil. A rule may spell the table in another case.
func (l List) Of(table string) *TableRows {
	i := l.index(table)
	if i < 0 {
		i = slices.IndexFunc(l, func(t TableRows) bool { return strings.EqualFold(t.Table, table) })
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
	return slices.IndexFunc(l, func(t TableRows) bool { return t.Table == table })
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
func (l List) With(entries []Entry, now time.Time) List { return l.WithAtMost(MaxRows, entries, now) }

// WithAtMost is With for a list that keeps fewer ids.
func (l List) WithAtMost(maxIDs int, entries []Entry, now time.Time) List {
	l = l.clone()
	var rows, size int
	for _, t := range l {
		rows += len(t.IDs)
		for id := range t.IDs {
			size += len(id)
		}
	}
	for _, e := range entries {
		if len(l) >= maxTables && l.index(e.Table) < 0 {
			e = Entry{Reason: e.Reason, Rows: e.Rows}
		}
		if l.index(e.Table) < 0 {
			l = append(l, TableRows{Table: e.Table, Since: now.UTC(), Key: e.Key, IDs: map[string]int64{}})
		}
		t := &l[l.index(e.Table)]
		if t.add(e, rows < maxIDs && size+len(e.ID) <= maxIDBytes) {
			rows++
			size += len(e.ID)
		}
	}
	return l
}

// add reports whether it has listed a new id, for which it needs room.
func (t *TableRows) add(e Entry, hasRoom bool) bool {
	t.addTopic(e.Topic)
	t.Last++
	if !slices.Contains(t.Reasons, e.Reason) {
		t.Reasons = append(t.Reasons, e.Reason)
	}
	_, listed := t.IDs[e.ID]
	hasUsableID := e.ID != "" && slices.Equal(e.Key, t.Key)
	fits := listed || hasRoom
	if !hasUsableID || !fits {
		t.addToChecksum(e)
		t.Unlisted += e.Rows
		t.LastUnlisted = t.Last
		return false
	}
	t.IDs[e.ID] = t.Last
	return !listed
}

func (t *TableRows) addTopic(topic string) {
	unknown := t.Last > 0 && t.Topics == nil
	switch {
	case unknown, slices.Contains(t.Topics, topic):
	case topic == "", len(t.Topics) == maxTopics:
		t.Topics = nil
	default:
		t.Topics = append(slices.Clip(t.Topics), topic)
	}
}

// Without returns the list without the findings of an id, and whether it had any.
func (l List) Without(id string) (List, bool) {
	i := slices.IndexFunc(l, func(t TableRows) bool { return strings.HasPrefix(id, t.idPrefix()) })
	if i < 0 {
		return l, false
	}
	number, onlyListed := strings.CutSuffix(strings.TrimPrefix(id, l[i].idPrefix()), listedSuffix)
	number, onlyOne := strings.CutSuffix(number, rowSuffix)
	through, err := strconv.ParseInt(number, 10, 64)
	if err != nil || through > l[i].Last {
		return l, false
	}
	remaining := l.clone()
	t := &remaining[i]
	maps.DeleteFunc(t.IDs, func(_ string, number int64) bool { return number == through || number < through && !onlyOne })
	if !onlyListed && !onlyOne && t.LastUnlisted <= through {
		t.Unlisted, t.Trail = 0, UnlistedChecksum{}
	}
	if t.Count() == 0 {
		return slices.Delete(remaining, i, i+1), true
	}
	return remaining, t.Count() < l[i].Count()
}

// Equal reports whether two states of one list are the same.
func (l List) Equal(other List) bool {
	return slices.EqualFunc(l, other, func(a, b TableRows) bool { return a.ID() == b.ID() && a.Count() == b.Count() })
}
