// Package rowlist implements row lists, which keep the ids of rows that need an operator. The relay publishes only
// INSERTs, so an event that is written with an UPDATE does not reach Kafka. Neither does a skipped poison row. The
// relay continues past those rows, so the checkpoint stores their ids until `fix` publishes them or an operator
// dismisses them.
//
// There are two kinds of id. A row id identifies a row in its table, as in Entry.ID and the keys of TableRows.IDs. A
// problem id identifies rows of a TableRows, and is the result of TableRows.ID, ListedID or RowID.
//
// More rows may be added while an operator is looking at the problem, and a dismissal must not remove those unseen
// rows. A table's entries are therefore numbered, and the problem id ends with the latest number. For example, `status`
// shows the id 3ecad80a-2, and then a third row is added. Dismissing 3ecad80a-2 removes only the first two rows.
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

// These constants limit the size of a List, because it is saved with every checkpoint.
const (
	MaxRows    = 1000     // the number of stored ids, in all tables together
	maxIDBytes = 48 << 10 // the total length of the stored ids
	maxTables  = 100      // the number of tables that are listed by name
	maxTopics  = 8        // the length of TableRows.Topics
)

// Reason says why a row is listed. For an updated row, it is one of the constants below. For a skipped row, it is the
// reason for the skip, such as the row's poison reason.
type Reason string

// These are the reasons why an UPDATE looks like an event. reasonTexts describes the first three.
const (
	NewKey       Reason = "new_key"
	Placeholder  Reason = "placeholder"
	PendingAgain Reason = "pending_again"
	// FilledLater means that a later transaction has changed the record of a recently inserted row. That may or may not be
	// an event, so the checkpoint keeps these rows in a separate list.
	FilledLater Reason = "filled_later"
)

var reasonTexts = map[Reason]string{
	NewKey:       "changed the primary key, as a REPLACE can",
	Placeholder:  "changed the event in the same transaction as the INSERT",
	PendingAgain: "set a marked row back to pending",
}

// Entry is the input to a List. It reports either one row, or several rows whose individual ids were not kept.
type Entry struct {
	Table  string
	Reason Reason
	Key    []string // the names of the key columns; nil if ID is the value of the column named id
	ID     string   // in the form that loss.ID returns; empty if the row has no id, or if there are several rows
	Rows   int64    // the number of rows
	Topic  string   // the topic of the row's record before the update; empty if it is unknown
	// Trail is the checksum of the rows' ids, if Merge has combined several rows into this entry.
	Trail UnlistedChecksum
}

// TableRows is the row list of one table, and is shown as one problem. A row is "listed" if its id is stored in IDs,
// and "unlisted" if it is only counted.
type TableRows struct {
	Table   string           `json:"table"` // empty for the element that counts all tables beyond maxTables
	Since   time.Time        `json:"since"` // when the first entry was added
	Reasons []Reason         `json:"reasons"`
	Last    int64            `json:"last"`          // the number of the latest entry; the first entry is 1
	Key     []string         `json:"key,omitempty"` // as in Entry
	IDs     map[string]int64 `json:"ids,omitempty"` // maps each listed id to the number of its latest entry
	// Unlisted counts the rows that have no usable id, or for whose ids there was no room. LastUnlisted is the number of
	// the latest entry that was counted there.
	Unlisted     int64 `json:"unlisted,omitempty"`
	LastUnlisted int64 `json:"last_unlisted,omitempty"`
	// Trail is the checksum and the range of the unlisted rows' ids, with which `fix` can find those rows. It is zero in
	// a list that release 0.8.0 or earlier has stored.
	Trail UnlistedChecksum `json:"trail,omitzero"`
	// Topics has the topics of all entries so far. It is nil if any entry's topic is unknown, or if there are too many.
	Topics []string `json:"topics,omitempty"`
}

// These suffixes restrict what List.Without removes for an id.
const (
	listedSuffix = "-listed" // remove only the listed rows, and keep the count of unlisted rows
	rowSuffix    = "-row"    // remove only the row with exactly this entry number
)

// idPrefix returns the part that all problem ids of t have in common. It depends on Since, so an old id does not match
// a list that is later created for the same table.
func (t *TableRows) idPrefix() string {
	return fmt.Sprintf("%08x-", crc32.ChecksumIEEE(fmt.Append(nil, t.Table, t.Since.UnixNano())))
}

// ID returns the id of the problem. Passing it to List.Without removes all rows that have been added so far.
func (t *TableRows) ID() string { return t.idPrefix() + strconv.FormatInt(t.Last, 10) }

// ListedID returns a problem id with which List.Without removes the listed rows so far, and keeps the unlisted rows.
func (t *TableRows) ListedID() string { return t.ID() + listedSuffix }

// RowID returns a problem id with which List.Without removes only the row with the row id id. If that row is not
// listed, the result has the entry number 0, and removes nothing.
func (t *TableRows) RowID(id string) string {
	return t.idPrefix() + strconv.FormatInt(t.IDs[id], 10) + rowSuffix
}

// SameTableRows reports whether two problem ids belong to the same TableRows, even if it has grown in between.
func SameTableRows(a, b string) bool {
	prefix, _, _ := strings.Cut(a, "-")
	return strings.HasPrefix(b, prefix+"-")
}

// Count returns the number of rows. An unlisted row counts once for each of its updates, because a repetition cannot be
// recognized without the row's id.
func (t *TableRows) Count() int64 { return int64(len(t.IDs)) + t.Unlisted }

// Within reports whether every row of t is also listed in other. It returns false if t has unlisted rows.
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

// FirstIDs returns the ids to show in a message: up to five listed ids, with the lowest entry numbers first.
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

// Named describes the rows for a message, as in "2 rows of shop.outbox (id 7, 9)".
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

// Message returns the description of the problem for a list of updated rows: which rows were updated, and how.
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

// PublishCommand returns the command that publishes the current values of a table's listed updated rows.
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

// List has the row lists of all tables, with at most one element for each table. A checkpoint has three: Updated,
// Skipped and Filled (see FilledLater). A List is immutable: With and Without change a copy, and callers must not
// modify the result of Of.
type List []TableRows

// Of returns the element that may have rows of a table, or nil. It looks for the exact name first, and then ignores
// case, because a rule may spell the name differently. Finally it falls back to the element for the tables beyond
// maxTables.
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

// clone returns a copy of l in which the IDs and the Reasons can be modified. Topics stays shared, which is safe
// because addTopic clips the slice before it appends.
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

// WithAtMost returns a copy of the list with the entries added. It stores at most maxIDs ids, usually MaxRows, and only
// counts further rows. now becomes the Since of any table that is new to the list.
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
			e = Entry{Reason: e.Reason, Rows: e.Rows} // count the rows in the element without a table name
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

// add adds an entry to t, and reports whether it has stored a new row id. A row that is already listed gets the new
// entry number, so that an earlier problem id does not remove the row. Any other row is listed only if its id is usable
// and hasRoom is true, and is otherwise counted as unlisted.
//
// The order of the statements matters. addTopic reads t.Last, and addToChecksum reads t.Unlisted, to recognize the
// first entry, so each must run before that field grows.
func (t *TableRows) add(e Entry, hasRoom bool) bool {
	t.addTopic(e.Topic)
	t.Last++
	if !slices.Contains(t.Reasons, e.Reason) {
		t.Reasons = append(t.Reasons, e.Reason)
	}

	_, listed := t.IDs[e.ID]
	// All ids of a list must come from the same key columns. A row that is already listed needs no further room.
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

// addTopic adds an entry's topic to t.Topics. Once Topics has become nil because it would be incomplete, it stays nil.
// Topics is also nil in a new list, which addTopic recognizes by t.Last == 0.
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

// Without returns the list without the rows that the problem id covers, and reports whether any rows were removed. Rows
// that were added or updated again after the id was made stay in the list. A table's element is removed with its last
// row. Until then, its Reasons and Topics also describe the removed rows.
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
	// through is the entry number in id. Remove the row of that entry and, unless id is from RowID, all earlier rows.
	maps.DeleteFunc(t.IDs, func(_ string, number int64) bool { return number == through || number < through && !onlyOne })
	// The unlisted rows are only a count, so they can be removed only all together, and only if none is newer than id.
	if !onlyListed && !onlyOne && t.LastUnlisted <= through {
		t.Unlisted, t.Trail = 0, UnlistedChecksum{}
	}

	if t.Count() == 0 {
		return slices.Delete(remaining, i, i+1), true
	}
	return remaining, t.Count() < l[i].Count()
}

// Equal reports whether two versions of the same list are equal. Comparing ids and counts is enough, because adding a
// row changes the id, and removing a row changes the count.
func (l List) Equal(other List) bool {
	return slices.EqualFunc(l, other, func(a, b TableRows) bool { return a.ID() == b.ID() && a.Count() == b.Count() })
}
