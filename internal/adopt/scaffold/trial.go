package scaffold

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

const previewRowLimit = 16 << 20

// bind tries the table's rule on columns, as check does.
func (t *table) bind(columns []event.Column) (*router.Router, *router.Binding, error) {
	r, err := router.New(router.Options{Rules: t.routes(&config.Config{Tables: t.rules(t.rule.Table)})})
	if err != nil {
		return nil, nil, err
	}
	name := t.rule.Table
	b, err := r.Bind(&event.Table{Schema: name.Schema, Name: name.Table, Columns: columns, HasNames: true, HasSigns: true})
	return r, b, err
}

func (t *table) bindError() error {
	_, _, err := t.bind(t.columns)
	return err
}

// unused returns the columns without which the rule works as well.
func (t *table) unused() []*event.Column {
	return t.all(func(c *event.Column) bool {
		same := func(other event.Column) bool { return other.Name == c.Name }
		_, _, err := t.bind(slices.DeleteFunc(slices.Clone(t.columns), same))
		hasPreset := t.rule.Preset == config.PresetOutbox && len(t.proved) == 0
		optionalHeader := hasPreset && strings.EqualFold(c.Name, "idempotency_key")
		return err == nil && !optionalHeader && !t.presetSpreads(c)
	})
}

func (t *table) noteUnused() {
	if unused := t.unused(); len(unused) > 0 {
		t.assume(aboutRule, "Not in the records: %s", names(unused))
	}
}

// Preview returns comments with the shortened record of each table's newest row. They contain users' data. It changes
// the session of c.
func (p *Proposal) Preview(ctx context.Context, c *mysqlconn.Conn) (comments string) {
	err := rowscan.Prepare(ctx, c)
	for _, t := range p.tables {
		var lines []string
		if err == nil {
			lines, err = t.preview(ctx, c)
		}
		if err != nil {
			return comments + "# No preview: " + quote.Terminal(err.Error()) + "\n"
		}
		for _, line := range lines {
			comments += "# " + strings.Join(quote.Wrap(quote.Terminal(line), commentWidth), "\n# ") + "\n"
		}
	}
	return comments
}

func (t *table) preview(ctx context.Context, c *mysqlconn.Conn) (lines []string, _ error) {
	plan, err := rowscan.NewPlan(ctx, c, catalog.TableName{Schema: t.rule.Table.Schema, Name: t.rule.Table.Table}, "")
	if errors.Is(err, rowscan.ErrNoKey) {
		return nil, nil
	} else if plan == nil {
		return nil, err
	}
	var key []string
	for _, name := range plan.KeyNames() {
		key = append(key, sqlname.Quote(name))
	}
	newest := fmt.Sprintf("(%s) = (SELECT %[1]s FROM %s%s LIMIT 1)",
		strings.Join(key, ", "), t.quotedName(), t.newestFirst())
	rows, err := plan.Select(ctx, c, rowscan.Query{
		Conditions: []string{newest}, Limit: 1, RowLimit: previewRowLimit, Timeout: statementTimeout,
	})
	for found := true; found && err == nil; {
		var row binlog.Row
		if found, err = rows.Next(&row); found && err == nil {
			lines = t.describeRecord(&row)
		}
	}
	return lines, err
}

func (t *table) describeRecord(row *binlog.Row) []string {
	var rec router.Record
	outcome := router.Rejected
	r, b, err := t.bind(row.Table.Columns)
	if err == nil {
		outcome, err = r.Route(b, row.Cells, router.Meta{}, 0, &rec)
	}
	subject := "The newest row of " + t.rule.Table.String()
	switch {
	case err != nil:
		return []string{fmt.Sprintf("%s could not be published: %v", subject, err)}
	case outcome == router.Ignored:
		return []string{subject + " would be ignored."}
	}
	lines := []string{
		subject + " would become:", "  topic: " + rec.Topic, "  key: " + shorten(rec.Key), "  value: " + shorten(rec.Value),
	}
	for _, h := range rec.Headers[:min(len(rec.Headers), maxListed)] {
		if h.Key != router.PositionHeader {
			lines = append(lines, "  header "+shorten([]byte(h.Key))+": "+shorten(h.Value))
		}
	}
	return lines
}

func shorten(value []byte) string {
	short := fmt.Sprintf("%.80s", value)
	switch {
	case value == nil:
		return "(null)"
	case len(short) < len(value):
		return short + "..."
	}
	return short
}
