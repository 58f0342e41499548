package gaps

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
)

// The model has two sources on one server. Only Account, Offers and Conclude decide what its sources read and report.
// Its reader and its examiner do exactly what they are told, so a row that no gap describes is lost.

type modelRow struct {
	table     string
	rare      bool // a narrowed rule ignores the row, and its topic can stall
	at        time.Time
	hadRule   bool // when it was committed
	owed      bool // it must end in Kafka or in a possible loss
	published bool
}

type modelRule struct {
	source           int
	narrow, snapshot bool
}

type model struct {
	*rand.Rand

	now        time.Time
	polls      bool
	stalled    bool
	rows       []*modelRow // the GTID of a row is its index plus one
	rules      map[string]modelRule
	removedBy  map[string]int // the source that has lost a table's rule
	unreadable map[string]bool
	stored     [2]*checkpoint.Checkpoint
	accounted  [2]int // retiredTables.accounted
	history    []string
}

// The tables whose names end in "gone" keep no rows.
var modelTables = []string{"app.a", "app.b", "app.c_gone", "app.d_gone"}

func (m *model) keeps(table string) bool { return m.polls || len(table) == len("app.a") }

func through(n int) *gtid.Set {
	set := new(gtid.Set)
	if n > 0 {
		set.AddRange(gtid.Range{UUID: testServer.UUID, First: 1, Last: testServer.Number + int64(n) - 1})
	}
	return set
}

func (m *model) tablesOf(source int) (tables []string) {
	for _, table := range modelTables {
		if rule, ok := m.rules[table]; ok && rule.source == source {
			tables = append(tables, table)
		}
	}
	return tables
}

func (m *model) accepts(source int, r *modelRow) bool {
	rule, ok := m.rules[r.table]
	return ok && rule.source == source && (!rule.narrow || !r.rare)
}

// begin starts a session of a source.
func (m *model) begin(source int, narrowed []string) {
	tables, c := m.tablesOf(source), m.stored[source]
	if c == nil {
		c = &checkpoint.Checkpoint{GTIDSet: through(len(m.rows)), Tables: tables, Polling: m.polls}
	}

	change := Change{Now: m.now, Tables: tables, Narrowed: Common(narrowed, tables), Elsewhere: m.tablesOf(1 - source)}
	for _, table := range Added(c, tables) {
		if !m.polls && (c.Time.IsZero() || m.rules[table].snapshot) {
			change.Snapshots = append(change.Snapshots, table)
		}
	}
	if other := m.stored[1-source]; other != nil {
		change.Offered = Offers(other, change.Elsewhere, tables)
	}

	plan := Account(c, change)
	if len(plan.Snapshots) > 0 {
		c.Snapshot = checkpoint.NewSnapshot(union(awaitingSnapshot(c), plan.Snapshots), m.now)
	}
	c.Snapshot, _ = c.Snapshot.Only(func(table string) bool { return slices.Contains(tables, table) })
	for _, g := range plan.Inherited {
		if !g.After.ContainsSet(c.GTIDSet) {
			c.GTIDSet, c.Last = g.After.Clone(), nil
		}
	}
	if m.accounted[source] = 0; c.Stalled != nil {
		m.accounted[source] = int(c.Stalled.Through.Count())
	}
	c.Tables, c.Time, m.stored[source] = tables, m.now, c
}

// publish lets a source do all that it can.
func (m *model) publish(source int) {
	c := m.stored[source]
	c.Time = m.now
	send := func(r *modelRow) (held bool) {
		if m.accepts(source, r) {
			held = m.stalled && r.rare || m.unreadable[r.table]
			r.published = r.published || !held
		}
		return held
	}

	waits := false
	for _, r := range m.rows {
		if m.keeps(r.table) && (m.polls || slices.Contains(awaitingSnapshot(c), r.table)) {
			waits = send(r) || waits
		}
	}
	if m.polls || waits {
		return
	}

	c.Snapshot, c.Stalled = nil, nil
	since := sinceOf(c)
	for i := int(c.GTIDSet.Count()); i < len(m.rows); i++ {
		r := m.rows[i]
		if slices.Contains(c.Retired, r.table) && i >= m.accounted[source] {
			c.Losses, c.Retired = c.Losses.Add(Unwatched(since, r.table), m.now), Outside(c.Retired, []string{r.table})
		}
		if waits = send(r) || waits; waits {
			c.Stalled = &checkpoint.Stalled{Through: through(i + 1), LatestMicros: r.at.UnixMicro()}
		} else {
			c.GTIDSet, c.Last = through(i+1), &checkpoint.Last{CommitMicros: r.at.UnixMicro()}
		}
	}
}

func (m *model) examine(source int) {
	c := m.stored[source]
	c.Gaps = slices.DeleteFunc(c.Gaps, func(g checkpoint.Gap) bool {
		e := Evidence{Undecided: c.Snapshot.Reading()}
		for i, r := range m.rows {
			switch {
			case !slices.Contains(g.Tables, r.table), g.Cause == checkpoint.GapMoved:
			case m.unreadable[r.table]:
				e.Obstacle = "denied"
			case r.published, !r.owed, r.at.After(g.Until):
			case g.Cause == checkpoint.GapDeleted:
				if !m.keeps(r.table) && i < int(c.GTIDSet.Count()) {
					e.Add(r.table, r.at)
				}
			case m.accepts(source, r) && (m.polls || i >= int(c.GTIDSet.Count())):
				e.Undecided = e.Undecided || !m.polls
			case m.polls || i >= int(g.After.Count()):
				e.Add(r.table, r.at)
			}
		}

		losses, closed := Conclude(g, e, slices.Collect(maps.Keys(m.rules)))
		for _, l := range losses {
			c.Losses = c.Losses.Add(l, m.now)
		}
		return closed
	})
}

// restart starts both sources, in either order.
func (m *model) restart(narrowed ...string) {
	m.now = m.now.Add(usualRestart + time.Minute)
	for _, source := range m.Perm(2) {
		m.begin(source, narrowed)
		if m.IntN(2) == 0 {
			m.publish(source)
		}
	}
}

func (m *model) isCovered(r *modelRow) bool {
	return slices.ContainsFunc(slices.Concat(m.stored[0].Losses, m.stored[1].Losses), func(l loss.Loss) bool {
		return slices.Contains(l.Tables, r.table) && !r.at.Before(l.From) && !l.EndedBefore(r.at)
	})
}

func (m *model) step() string {
	table, source := modelTables[m.IntN(len(modelTables))], m.IntN(2)
	rule, hasRule := m.rules[table]
	forEachRow := func(do func(*modelRow)) {
		for _, r := range m.rows {
			if r.table == table && !r.published {
				do(r)
			}
		}
	}

	switch action := m.IntN(14); {
	case action < 4:
		m.now = m.now.Add(time.Minute)
		r := &modelRow{table: table, rare: m.IntN(2) == 0, at: m.now, hadRule: hasRule}
		_, removed := m.removedBy[table]
		r.owed = m.accepts(rule.source, r) || removed && !m.polls
		m.rows = append(m.rows, r)
		return fmt.Sprintf("commit row %d %+v", len(m.rows), *r)
	case action < 6:
		m.publish(source)
		m.examine(source)
		return fmt.Sprint("run ", source)
	case action == 6:
		m.stalled = !m.stalled
		return fmt.Sprint("stalled: ", m.stalled)
	case action == 7:
		m.restart()
		return "restart"
	case action == 8 && m.polls:
		m.unreadable[table] = !m.unreadable[table]
		return "toggle the privileges on " + table
	case action == 8:
		// Without the checkpoint, nothing can tell of earlier rules or of earlier problems.
		for _, r := range m.rows {
			r.owed = r.owed && m.accepts(source, r) && !m.isCovered(r)
			r.hadRule = false
		}
		maps.DeleteFunc(m.removedBy, func(_ string, by int) bool { return by == source })
		m.stored[source] = nil
		m.restart()
		return fmt.Sprint("lose the checkpoint of ", source)
	case !hasRule:
		m.rules[table] = modelRule{source: source, snapshot: m.IntN(3) > 0}
		delete(m.removedBy, table)
		forEachRow(func(r *modelRow) {
			if !r.hadRule {
				r.owed = m.polls || m.rules[table].snapshot
			}
		})
		m.restart()
		return fmt.Sprintf("add %s %+v", table, m.rules[table])
	case action < 11:
		rule.source, rule.snapshot = 1-rule.source, m.IntN(2) == 0
		m.rules[table] = rule
		m.restart()
		return fmt.Sprintf("move %s %+v", table, rule)
	case action < 13:
		rule.narrow = true
		m.rules[table] = rule
		// The rows of a snapshot belong to the rule under which the snapshot reads them.
		forEachRow(func(r *modelRow) { r.owed = r.owed && (r.hadRule || !r.rare) })
		m.restart(table)
		return "narrow " + table
	}

	delete(m.rules, table)
	m.removedBy[table] = rule.source
	m.restart()
	return "remove " + table
}

func TestNoSequenceOfChangesLosesARowSilently(t *testing.T) {
	t.Parallel()
	fates := map[string]int{}
	for seed := range uint64(1500) {
		m := &model{
			Rand: rand.New(rand.NewPCG(seed, 0)), now: noon, polls: seed%4 == 0,
			rules: map[string]modelRule{}, removedBy: map[string]int{}, unreadable: map[string]bool{},
		}
		m.restart()
		for range 5 + m.IntN(30) {
			m.history = append(m.history, m.step())
		}

		// The stall ends. A table that has no rule stays unreadable.
		m.stalled = false
		maps.DeleteFunc(m.unreadable, func(table string, _ bool) bool {
			_, hasRule := m.rules[table]
			return hasRule
		})
		for _, do := range []func(int){m.publish, m.examine} {
			do(0)
			do(1)
		}

		for i, r := range m.rows {
			switch {
			case r.published:
				fates["published"]++
			case !r.owed:
				fates["left out on request"]++
			case m.isCovered(r):
				fates["in a possible loss"]++
			default:
				t.Fatalf("seed %d: row %d is lost silently after:\n%s", seed, i+1, strings.Join(m.history, "\n"))
			}
		}
		if open := slices.Concat(m.stored[0].Gaps, m.stored[1].Gaps); len(open) > 0 {
			t.Fatalf("seed %d: these gaps never close: %+v", seed, open)
		}
	}

	// A core that reported every row would pass too, so most rows must have another fate.
	if lost := fates["in a possible loss"]; lost == 0 || lost > fates["published"] {
		t.Errorf("the fates of the rows are %v", fates)
	}
}
