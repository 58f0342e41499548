package scaffold

import (
	"cmp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/table/naming"
	"outbox-relay/internal/table/outbox"
)

// unusedColumn as the name of a column leaves the usual one alone.
const unusedColumn = "none"

// choosePolling decides the order of the rows, and how published rows are told from the others.
func (t *table) choosePolling() {
	if !t.hasKey() {
		t.ask("polling needs a primary key")
	} else {
		t.chooseOrder()
	}
	if c := t.find(delayNames); isTime(c) || c != nil && c.Type == event.ColumnLong {
		t.rule.Poll.AvailableAt = c.Name
		t.chooseZone(c)
	} else if c != nil {
		t.rule.Poll.AvailableAt = unusedColumn
		t.ask("rows would be published before their %s, which is no DATETIME, TIMESTAMP or INT of Unix seconds", c.Name)
	}
	if t.find("lockedby") != nil && t.find("lockeduntil") != nil {
		t.note("If no other worker polls this table, you can save MySQL one UPDATE per row by turning row leases off:")
		t.note("add poll: {locked_by: none, locked_until: none} to this rule.")
	}
	a := &t.rule.AfterPublish
	if t.isQueue {
		a.Action = config.ActionDelete
		t.note("The relay DELETES each row that it has published. Stop the framework's own sender.")
		t.chooseQueues()
		return
	}
	a.Action = config.ActionMark
	t.note("The relay publishes every row that is not marked, old ones too, and then marks it.")
	t.chooseOutcomeColumns()
	if !t.chooseStatus() || t.markError() == nil {
		return
	}
	sent, name := "the rows that were already sent", "published_at"
	if similar := t.sentColumns(); len(similar) > 0 {
		sent += " (see " + names(similar) + ")"
	}
	if t.find(name) != nil {
		name = "relayed_at"
	}
	t.ask("marking needs a status, or a time that is NULL in new rows. Add one, and set it in %s, or they are published "+
		"again. Then run init again: ALTER TABLE %s ADD %s DATETIME(6) NULL, ADD INDEX (%[3]s)", sent, t.quotedName(), name)
}

// sentColumns returns those whose names suggest that they record sending.
func (t *table) sentColumns() []*event.Column {
	return t.all(func(c *event.Column) bool { return naming.HasWord(c.Name, naming.SentWords+" publish send") })
}

// chooseOutcomeColumns finds the time of publishing, and leaves alone what only has the name of a usual column.
func (t *table) chooseOutcomeColumns() {
	columns := &t.rule.AfterPublish.Columns
	statuses, _ := t.statusColumns()
	times := t.all(func(c *event.Column) bool {
		empty := c.Nullable && t.facts(c).Default == "" && !t.facts(c).OnUpdate // in a new row
		return isTime(c) && naming.HasWord(c.Name, naming.SentWords) && !c.PrimaryKey && (empty || len(statuses) > 0)
	})
	if len(times) > 0 {
		columns.PublishedAt = times[0].Name
	} else if t.find("published_at") != nil {
		columns.PublishedAt = unusedColumn
	}
	if len(times) > 1 && len(statuses) == 0 {
		t.ask("any of %s may show that a row was sent; confirm or change after_publish.columns.published_at", names(times))
	}
	if c := t.find("attempts"); c != nil && (!c.Type.IsNumeric() || c.Type == event.ColumnDecimal) {
		columns.Attempts = unusedColumn
	}
	if c := t.find("last_error"); c != nil && !c.Type.IsCharacter() {
		columns.LastError = unusedColumn
	}
}

// markError returns why the table cannot be marked as its rule says.
func (t *table) markError() error {
	_, err := t.markLayout()
	return err
}

func (t *table) markLayout() (*outbox.Layout, error) {
	a := t.rule.AfterPublish
	policy := outbox.Policy{Action: outbox.Mark, Columns: outbox.Columns(a.Columns), Values: outbox.Values(a.Values)}
	return outbox.NewLayout(policy, t.columns)
}

func isTime(c *event.Column) bool {
	return c != nil && (c.Type == event.ColumnDatetime || c.Type == event.ColumnTimestamp)
}

// chooseOrder decides the order in which the rows are polled.
func (t *table) chooseOrder() {
	t.rule.Poll.OrderBy = t.orderBy()
	switch column := cmp.Or(t.rule.Poll.OrderBy, t.defaultOrder()); {
	case t.autoIncrement != "":
	case column != "":
		t.note("Rows with equal %s are polled in primary key order. An AUTO_INCREMENT column is exact.", column)
	default:
		t.note("Rows are polled in primary key order. If that key is random, set poll.order_by to an indexed column.")
	}
}

// defaultOrder returns the column by which the relay sorts the table without an order_by, or "" for the key.
func (t *table) defaultOrder() string { return naming.InsertOrder(t.described, t.rule.Poll.CreatedAt) }

// orderBy returns the order_by that the table needs, or "" if the default is as good. The relay trusts a numeric key,
// but numbers that the application assigns may come in blocks, so init prefers the creation time to them.
func (t *table) orderBy() string {
	created := naming.CreationTime(t.described, t.rule.Poll.CreatedAt)
	if created == nil || t.autoIncrement != "" || t.defaultOrder() != "" {
		return ""
	}
	return created.Name
}

// chooseQueues limits the rule of a table that holds several queues, so that the jobs of workers are not deleted.
func (t *table) chooseQueues() {
	c := t.find("queue_name")
	if c == nil {
		return
	}
	seen := slices.Compact(slices.Sorted(slices.Values(t.samples[c])))
	queues := slices.DeleteFunc(slices.Clone(seen), func(name string) bool {
		return !strings.Contains(naming.Fold(name), "outbox") || strings.Contains(naming.Fold(name), "fail")
	})
	if len(queues) == 0 {
		queues = []string{"outbox"}
		t.ask("put the queues to publish and delete into when.%s; the sampled rows have %q", c.Name, seen)
	}
	t.rule.When = map[string][]string{c.Name: queues}
	t.rule.Otherwise = config.PolicyIgnore
}
