package takeover

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
)

// listing has the rows of the table, or of the binlog, that the rules would publish. It finds those that the old sender
// has passed over, which no pair can show.
type listing struct {
	rows   map[string]listedRow // by name
	read   int64
	paired int
}

type listedRow struct {
	name   string
	key    string            // its SQL condition
	order  int64             // grows with the inserts; 0 if that is unknown
	sent   time.Time         // the timestamp of its record
	paired bool              // it has one
	values map[string]uint16 // its short columns, as indexes in comparison.kinds

	fromBinlog bool
}

// list notes a row with the records that may be its own.
func (c *comparison) list(row *outboxread.Row, name string, records []int) {
	const maxListed = 20_000
	l := &c.fromTable
	if row.FromBinlog {
		l = &c.fromBinlog
	}
	if l.rows == nil || len(l.rows) == maxListed && l.paired == 0 {
		l.rows = map[string]listedRow{}
	}
	if _, known := l.rows[name]; !known && len(l.rows) == maxListed {
		return
	}
	l.read++
	r := listedRow{
		name: name, key: c.Table.KeyCondition(row), order: row.Micros, paired: len(records) > 0,
		values: c.kinds.of(row), fromBinlog: row.FromBinlog,
	}
	if row.Ordered {
		r.order = l.read
	}
	if r.paired {
		r.sent = c.Records.Records[records[len(records)-1]].Timestamp
		l.paired++
	}
	l.rows[name] = r
}

// kinds numbers the values of the columns that have only a few.
type kinds map[string][]string

// maxKinds is the number of values from which a column is left out.
const maxKinds = 50

func (k kinds) of(row *outboxread.Row) map[string]uint16 {
	values := map[string]uint16{}
	for i := range row.Cells {
		name := row.Table.Columns[i].Name
		if len(k[name]) == maxKinds {
			continue
		}
		if len(row.Cells[i].Raw) > shownBytes || row.Table.Columns[i].IsJSON() {
			k[name] = make([]string, maxKinds)
			continue
		}
		text := string(row.AppendText(nil, i))
		if !slices.Contains(k[name], text) {
			k[name] = append(k[name], text)
		}
		values[name] = uint16(slices.Index(k[name], text))
	}
	return values
}

// passedOver returns the rows without a record among those whose records must all be in the sample, and the others.
// newer are the rows after those that have no record, perhaps not yet.
func (c *comparison) passedOver() (unsent, sent, newer []listedRow) {
	l := &c.fromTable
	if c.fromBinlog.paired > l.paired {
		l = &c.fromBinlog
	}
	var orders []int64
	for _, r := range l.rows {
		if r.paired && !r.sent.Before(c.Records.CompleteSince) {
			orders = append(orders, r.order)
		}
	}
	slices.Sort(orders)
	truncated := !c.Records.CompleteSince.IsZero()
	if len(orders) == 0 || truncated && orders[0] == 0 {
		return nil, nil, nil
	}
	// A sender with several workers is ragged at both ends.
	margin := len(orders) / 20
	first, last := orders[0], orders[len(orders)-1-margin]
	if truncated {
		first = orders[margin]
	}
	for _, name := range slices.Sorted(maps.Keys(l.rows)) {
		switch r := l.rows[name]; {
		case r.order > last && !r.paired:
			newer = append(newer, r)
		case r.order < first, r.order > last:
		case r.paired:
			sent = append(sent, r)
		default:
			unsent = append(unsent, r)
		}
	}
	return unsent, sent, newer
}

// kindOf returns one of some columns in which the unsent rows have values that no sent row has.
func (c *comparison) kindOf(columns []string, unsent, sent []listedRow) (column string, values []string) {
	for _, column := range columns {
		if len(c.kinds[column]) == maxKinds {
			continue
		}
		own := map[uint16]bool{}
		for _, r := range unsent {
			own[r.values[column]] = true
		}
		shared := slices.ContainsFunc(sent, func(r listedRow) bool { return own[r.values[column]] })
		if len(own) == 0 || 2*len(own) > len(unsent) || shared {
			continue
		}
		for n := range own {
			values = append(values, fmt.Sprintf("%q", c.kinds[column][n]))
		}
		return column, values
	}
	return "", nil
}

// addGaps says which rows and records have no pair. It reports whether some kind of row may go to other topics.
func (c *comparison) addGaps(r *Result) (otherTopics bool) {
	unseen := slices.DeleteFunc(slices.Collect(maps.Keys(c.routes)), func(route string) bool { return c.routes[route] })
	if len(unseen) > 0 {
		r.Gaps = append(r.Gaps, fmt.Sprintf("rows whose %s is %s have no recent record, so they were not compared; "+
			"if they go to another topic, add that topic to --topics, using its full name if ACLs may hide it; "+
			"if they are not meant for Kafka, leave them out with when_not",
			c.Table.RouteColumn, listed(unseen)))
	}
	unsent, sent, _ := c.passedOver()
	suspects := c.markedAlike(unsent, sent)
	column, values := c.kindOf(c.steadyColumns(), suspects, sent)
	if len(unsent) == 0 || len(unseen) > 0 && column == c.Table.RouteColumn {
		return len(unseen) > 0
	}
	gap := fmt.Sprintf("the relay would publish %s among these that the existing publisher has no record of, "+
		"such as row %s",
		quote.Count(len(unsent), "row"), unsent[0].name)
	switch strangers := c.strangers(); {
	case column != "" && c.isAsInserted(column, suspects, sent):
		gap += fmt.Sprintf("; if they are not meant for Kafka, set when_not: {%s: [%s]} and otherwise: ignore; "+
			"if they go to another topic, add it to --topics", column, listed(values))
	case strangers > 0:
		gap += fmt.Sprintf("; %s no row, so the existing publisher may change their values; the newest is in %s",
			quote.Counted(strangers, "record fits", "records fit"), c.newestStranger())
	case len(suspects) == 0:
		gap = fmt.Sprintf("by their status, the existing publisher has not sent %s among these, such as row %s; "+
			"source.start and snapshot.where decide whether the relay publishes such rows",
			quote.Count(len(unsent), "row"), unsent[0].name)
	default:
		gap += `; "outbox-relay watch" shows whether they are lost, or still wait`
	}
	r.Gaps = append(r.Gaps, gap)
	return len(unseen) > 0 || column != "" || 10*len(suspects) > len(sent)
}

func (c *comparison) isStatus(column string) bool {
	return slices.Contains(c.Statuses, column) || strings.Contains(c.Table.Pending, sqlname.Quote(column))
}

// pairedStatus returns the status that most paired rows have, by column. The others may not be marked yet.
func (c *comparison) pairedStatus(l *listing) map[string]string {
	found := map[string]string{}
	for _, column := range c.Statuses {
		counts, paired := map[uint16]int{}, 0
		for _, r := range l.rows {
			if kind, has := r.values[column]; has && r.paired {
				counts[kind]++
				paired++
			}
		}

		for kind, n := range counts {
			if 2*n > paired && len(c.kinds[column]) < maxKinds {
				found[column] = c.kinds[column][kind]
			}
		}
	}
	return found
}

// markedAlike returns the unsent rows that have the status of a sent one. The others wait or have failed, so they
// suggest no other topic.
func (c *comparison) markedAlike(unsent, sent []listedRow) []listedRow {
	alike := slices.DeleteFunc(slices.Clone(unsent), func(r listedRow) bool { return slices.Contains(c.waiting, r.key) })
	for column, values := range c.kinds {
		isMark := c.isStatus(column) || c.updated[column]
		if !isMark || len(values) == maxKinds {
			continue
		}

		ofSent := map[uint16]bool{}
		for _, r := range sent {
			ofSent[r.values[column]] = true
		}
		alike = slices.DeleteFunc(alike, func(r listedRow) bool {
			isTime := transient.MatchString(values[r.values[column]]) // each sent row may have its own
			return !ofSent[r.values[column]] && !isTime
		})
	}
	return alike
}

// strangers counts the recent records that no row was found for.
func (c *comparison) strangers() (n int) {
	for i, p := range c.best {
		if p == nil && !c.Records.Records[i].Timestamp.Before(c.Records.CompleteSince) {
			n++
		}
	}
	return n
}

func (c *comparison) newestStranger() string {
	m := c.Records.Records[slices.Index(c.best, nil)]
	return fmt.Sprintf("%s partition %d offset %d", m.Topic, m.Partition, m.Offset)
}
