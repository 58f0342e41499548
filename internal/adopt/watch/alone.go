package watch

import (
	"cmp"
	"maps"
	"slices"
)

// An application that commits a change, and then inserts the change's event in a second transaction, loses the event
// if it crashes in between. No comparison of rows with records can find that loss, because the row never exists. The
// binlog does show the cause: the events that were not lost are alone in their transactions. This file counts such
// events by their type, because some types, such as notifications, rightly stand alone.

const (
	aloneIDs = 3 // how many ids are kept for each type

	// The type column is a guess, and may have a different value in each row. So only maxTypes types are told apart, and
	// the rows of any further type are counted under furtherTypes.
	maxTypes     = 1000
	furtherTypes = "(further types)"
)

// TypeCount counts the rows of one event type whose INSERT was read from the binlog.
type TypeCount struct {
	Type     string   `json:"type"` // empty if the table has no column for the type, or the rows have no value in it
	Rows     int64    `json:"inserts_read"`
	Alone    int64    `json:"committed_alone"`
	FirstIDs []string `json:"first_ids"` // of the rows that were committed alone
}

// aloneTally has the counts of each event type since the period began.
type aloneTally map[string]TypeCount

func (a aloneTally) add(eventType []byte, id string, alone bool) {
	name := shownValue(eventType)
	if _, known := a[name]; !known && len(a) >= maxTypes {
		name = furtherTypes
	}

	c := a[name]
	c.Type = name
	c.Rows++
	if alone {
		c.Alone++
		if len(c.FirstIDs) < aloneIDs {
			c.FirstIDs = append(c.FirstIDs, id)
		}
	}
	a[name] = c
}

// undoIfFails calls read, and takes back the rows that read has added if it fails. The next round reads the same part
// of the binlog again, and would count those rows twice.
func (a aloneTally) undoIfFails(read func() error) error {
	before := maps.Clone(a)
	err := read()
	if err != nil {
		clear(a)
		maps.Copy(a, before)
	}
	return err
}

// addTo adds the totals to a report, and lists the types that have rows which were committed alone.
func (a aloneTally) addTo(r *Report) {
	for _, c := range a {
		r.Counts.InsertsRead += c.Rows
		r.Counts.CommittedAlone += c.Alone
		if c.Alone > 0 {
			r.AloneByType = append(r.AloneByType, c)
		}
	}

	slices.SortFunc(r.AloneByType, func(x, y TypeCount) int {
		return cmp.Or(cmp.Compare(y.Alone, x.Alone), cmp.Compare(x.Type, y.Type))
	})
}
