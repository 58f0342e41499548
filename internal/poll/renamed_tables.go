package poll

import (
	"context"
	"slices"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// This file notices when a rename takes a table out of the rules' patterns, which would leave its pending rows
// unpublished. A poller sees no DDL. So it assumes a rename if a table appears just as a polled table with the same
// columns disappears.

// Strays keeps track of the *strays*: the tables that a rename has left without a rule. Its methods must not block.
type Strays interface {
	// Renamed reports a rename, whether or not the new name has a rule.
	Renamed(from, to catalog.TableName, foldCase bool)
	// Among is given all tables that exist. It returns those that are strays, and forgets the strays that are gone.
	Among(tables []catalog.TableName, foldCase bool) []catalog.TableName
	// Pending is told whether a stray has unpublished rows.
	Pending(table catalog.TableName, pending bool)
}

const (
	// straysAtOnce is the most strays that are searched for pending rows in one refresh.
	straysAtOnce = 20
	// maxStrayPause is the longest time between two searches of a stray, unless searching it is slow.
	maxStrayPause = time.Minute
)

// strayWatch is the state of the search for strays. It belongs to the polling goroutine.
type strayWatch struct {
	visible  []catalog.TableName // the tables that the account could see at the last refresh; nil before the first
	searches map[catalog.TableName]straySearch
}

// straySearch schedules the searches of one stray, which become rarer over time.
type straySearch struct {
	count int // the searches so far
	due   time.Time
}

// reviewStrays reports the renames since its last call, and searches the strays for pending rows. It must be called
// before p.tables is refreshed, while that list still has the tables that have disappeared. If the server refuses a
// statement, that table is skipped, so that polling continues.
func (p *Poller) reviewStrays(ctx context.Context, visible []catalog.TableName) error {
	if p.hooks.Strays == nil || visible == nil {
		return nil
	}
	if err := p.findRenames(ctx, visible); err != nil && !mysqlconn.Refused(err) {
		return err
	}
	p.strays.visible = visible

	before, searched := p.strays.searches, 0
	p.strays.searches = map[catalog.TableName]straySearch{}
	for _, name := range p.hooks.Strays.Among(visible, p.conn.FoldCase) {
		s := before[name]
		if began := time.Now(); searched < straysAtOnce && began.After(s.due) {
			searched++
			pending, err := p.hasPendingRows(ctx, name)
			if err != nil && !mysqlconn.Refused(err) {
				return err
			}
			if err == nil {
				p.hooks.Strays.Pending(name, pending)
			}
			s.count++
			s.due = began.Add(max(backoff.Delay(s.count, time.Second, maxStrayPause), restFactor*time.Since(began)))
		}
		p.strays.searches[name] = s
	}
	return nil
}

// findRenames matches the tables that have appeared with the polled tables that have disappeared.
func (p *Poller) findRenames(ctx context.Context, visible []catalog.TableName) error {
	exists := setOf(visible)
	gone := slices.DeleteFunc(slices.Clone(p.tables), func(t *table) bool { return exists[t.name] || t.described == nil })
	if len(gone) == 0 || p.strays.visible == nil {
		return nil
	}

	existed := setOf(p.strays.visible)
	for _, name := range visible {
		if existed[name] {
			continue
		}
		described, err := catalog.Find(ctx, p.conn.Conn, statementTimeout, name)
		if err != nil {
			return err
		}
		if i := formerTable(gone, described); i >= 0 {
			p.hooks.Strays.Renamed(gone[i].name, name, p.conn.FoldCase)
			gone = slices.Delete(gone, i, i+1)
		}
	}
	return nil
}

// formerTable returns the index in gone of the table that was probably renamed to now, or -1. The columns must be the
// same, and a table of the same schema is preferred. now may be nil.
func formerTable(gone []*table, now *catalog.Table) int {
	fits := func(t *table) bool {
		return now != nil && slices.EqualFunc(t.described.Columns, now.Columns, func(a, b catalog.Column) bool {
			return a.Name == b.Name && a.FullType == b.FullType
		})
	}
	if i := slices.IndexFunc(gone, func(t *table) bool { return fits(t) && t.name.Schema == now.Name.Schema }); i >= 0 {
		return i
	}
	return slices.IndexFunc(gone, fits)
}

func setOf(names []catalog.TableName) map[catalog.TableName]bool {
	set := make(map[catalog.TableName]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// hasPendingRows reports whether a stray has a pending row. A stray has no policy, so it is read with the policy of the
// first pattern that fits its columns.
func (p *Poller) hasPendingRows(ctx context.Context, name catalog.TableName) (bool, error) {
	described, err := catalog.Find(ctx, p.conn.Conn, statementTimeout, name)
	if described == nil {
		return false, err
	}
	for _, rule := range p.opts.Marking {
		if l, err := outbox.NewLayout(rule.Policy, described.EventColumns()); err == nil && rule.Table.IsPattern() {
			n, err := rowscan.Count(ctx, p.conn.Conn, described, l.Pending(), 1, nil)
			return n > 0, err
		}
	}
	return false, nil
}
