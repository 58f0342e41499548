// Package takeover compares the records that the rules would publish with those of the sender that the relay is to
// replace: check --topics and init --topics. It only reads.
package takeover

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/IBM/sarama"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// Options say which table is compared with which records.
type Options struct {
	watch.Options // its Rows have the rules

	Outbox      *outboxread.Table
	Records     *watch.Recent
	Partitioner string   // of the configuration
	Changing    []string // the columns that the old sender updates
	Statuses    []string // the columns that may hold its status
	// IsDebezium reports whether the rule with an index has that preset, whose settings have other names.
	IsDebezium func(rule int) bool

	HasConditions bool // the relay applies when or when_not to the table's INSERTs
	HasOthers     bool // other tables have rules too

	SnapshotWhere string // of a snapshot that the relay has yet to take
}

// FromRelay reports whether a relay has published a record. It would only be compared with its own rules.
func FromRelay(m *sarama.ConsumerMessage) bool {
	return slices.ContainsFunc(m.Headers, func(h *sarama.RecordHeader) bool {
		return string(h.Key) == router.PositionHeader || string(h.Key) == republish.Header
	})
}

// Compare pairs the table's recent rows with their records. It returns a *watch.UnpairedError if there is no pair.
func Compare(ctx context.Context, o Options) (*Result, error) {
	c := &comparison{
		Options: o, best: make([]*pair, len(o.Records.Records)), routes: map[string]bool{},
		kinds: kinds{}, inserted: map[string]bool{}, updated: map[string]bool{},
	}
	visit := func(row *outboxread.Row, records []int) error { return c.add(ctx, row, records) }
	if err := o.Records.Pair(ctx, o.Options, o.Outbox, visit); err != nil {
		return nil, err
	}
	pairs := c.recentPairs()
	if len(pairs) == 0 {
		return nil, &watch.UnpairedError{Rows: 1, Reason: "its rows were changed or deleted while they were being read"}
	}

	if err := c.readFates(ctx, pairs); err != nil {
		return nil, err
	}
	if err := c.readInserts(ctx, pairs); err != nil {
		return nil, err
	}
	gaps, err := c.snapshotGaps(ctx)
	if err != nil {
		return nil, err
	}

	r := c.summarize(pairs)
	r.Gaps = append(r.Gaps, gaps...)
	return r, nil
}

// comparison collects the pairs of one table.
type comparison struct {
	Options

	best   []*pair         // for each record, the row that differs least from it; or nil
	routes map[string]bool // the values of the column that seems to choose the topic, and whether one has a record
	rec    router.Record

	fromTable, fromBinlog listing
	kinds                 kinds

	fates    Fates
	waiting  []string        // the keys of rows without a record that the old sender has yet to send
	inserted map[string]bool // the names of the rows that readInserts has seen
	updated  map[string]bool // the columns in which those have changed
}

func (c *comparison) add(ctx context.Context, row *outboxread.Row, records []int) error {
	const maxRoutes = 1000
	with, ignored, err := c.route(ctx, row)
	if err != nil {
		return err
	}

	name := c.Table.Name(row)
	if !ignored {
		c.list(row, name, records)
		route := string(row.AppendText(nil, row.Column(c.Table.RouteColumn)))
		if _, known := c.routes[route]; known || route != "" && len(c.routes) < maxRoutes {
			c.routes[route] = c.routes[route] || len(records) > 0
		}
	}

	values := sync.OnceValue(func() []source { return sourcesOf(row, c.Changing) })
	c.offer(name, records, values, func(old *sarama.ConsumerMessage) *pair {
		p := with(old)
		if len(p.differences) > 0 {
			p.affinity = affinityOf(old, values())
		}
		return p
	})
	return nil
}

// route applies the rules to a row. with compares the result with a record, until the next call.
func (c *comparison) route(
	ctx context.Context, row *outboxread.Row,
) (with func(*sarama.ConsumerMessage) *pair, ignored bool, _ error) {
	published, err := c.Rows.Record(ctx, row, &c.rec)
	poison, isPoison := errors.AsType[*router.Poison](err)
	if err != nil && !isPoison {
		return nil, false, err
	}

	with = func(old *sarama.ConsumerMessage) *pair {
		p := &pair{
			row: c.Table.Name(row), key: c.Table.KeyCondition(row), rule: int(c.rec.Rule), old: old,
			partitions: c.Records.Partitions[old.Topic],
			table:      router.TableName{Schema: row.Table.Schema, Name: row.Table.Name},
		}
		switch {
		case isPoison:
			p.differences = []difference{{
				part: rowPart, what: "the relay could not publish it: " + poison.Error(), poison: poison.Reason,
			}}
		case !published:
			p.rule = int(router.NoRule)
			p.differ(rowPart, "the rules ignore it")
		default:
			p.compare(&c.rec)
		}
		return p
	}
	return with, !published && !isPoison, nil
}

// offer gives a row the records that fit it better than the rows before. It also takes one that fits as well from a row
// that has several, so that equal rows get one each.
func (c *comparison) offer(
	row string, records []int, values func() []source, with func(*sarama.ConsumerMessage) *pair,
) {
	take := func(i int, p *pair) {
		p.sources = values()
		c.best[i] = p
	}
	type holding struct {
		row                   string
		differences, affinity int
	}
	seen := map[holding]bool{}
	var held, tied *pair // the best of each
	tiedAt := 0
	for _, i := range records {
		best := c.best[i]
		spare := false // its row has another that fits as well
		if best != nil && best.row != row {
			h := holding{best.row, len(best.differences), best.affinity}
			spare, seen[h] = seen[h], true
		}
		if best == nil || len(best.differences) > 0 || spare && (tied == nil || len(tied.differences) > 0) {
			switch p := with(c.Records.Records[i]); {
			case p.fitsBetter(best):
				take(i, p)
			case spare && !best.fitsBetter(p) && p.fitsBetter(tied):
				tied, tiedAt = p, i
			}
		}
		if own := c.best[i]; own.row == row && own.fitsBetter(held) {
			held = own
		}
	}
	if tied != nil && tied.fitsBetter(held) {
		take(tiedAt, tied)
	}
}

// recentPairs returns the newest pairs of different rows. It takes turns among the topics, so that a quiet one counts.
func (c *comparison) recentPairs() (pairs []*pair) {
	ofRow := map[string]*pair{}
	for _, p := range c.best {
		// Of several records with a row's id, the others may be from another table.
		if p != nil && (ofRow[p.row] == nil || len(p.differences) < len(ofRow[p.row].differences)) {
			ofRow[p.row] = p
		}
	}
	byTopic := map[string][]*pair{}
	for _, p := range c.best {
		if p == nil {
			continue
		}
		switch own := ofRow[p.row]; {
		case own == p:
			byTopic[p.old.Topic] = append(byTopic[p.old.Topic], p)
		case own.old.Topic != p.old.Topic && bytes.Equal(own.old.Value, p.old.Value) && !own.differsIn(copyPart):
			own.differ(copyPart, "the existing publisher has also sent it to "+p.old.Topic)
		}
	}
	topics := slices.Sorted(maps.Keys(byTopic))
	for turn := 0; len(pairs) < min(len(ofRow), watch.RecentRows); turn++ {
		for _, topic := range topics {
			if turn < len(byTopic[topic]) {
				pairs = append(pairs, byTopic[topic][turn])
			}
		}
	}
	return pairs[:min(len(pairs), max(watch.RecentRows, len(topics)))]
}
