package inspect

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowdiff"
	"outbox-relay/router"
)

// UpdateOptions returns which updates of rows the relay warns of.
func UpdateOptions(cfg *config.Config) rowdiff.Options {
	o := rowdiff.Options{Rules: setup.MarkRules(cfg), Silent: map[int]bool{}}
	for i := range cfg.Tables {
		o.Silent[i] = cfg.Tables[i].OnUpdate == config.PolicyIgnore
	}
	return o
}

// UpdatedRows are the rows of replay --updated.
type UpdatedRows struct {
	RowLists rowlist.List

	inspector *Inspector
	rules     outbox.Rules
	published afterpublish.RowVersions
}

// UpdatedRows returns the rows that the checkpoint lists for the selected tables.
func (in *Inspector) UpdatedRows(ctx context.Context, s outboxread.Selection) (*UpdatedRows, error) {
	c, err := setup.ReadCheckpoint(ctx, in.cfg)
	if err != nil {
		return nil, fmt.Errorf("reading the updated rows: %w", err)
	}
	lists := slices.DeleteFunc(c.Updated, func(n rowlist.TableRows) bool {
		table, err := router.ParseTableName(n.Table)
		return err != nil || len(n.IDs) == 0 || !s.Covers(catalog.TableName(table))
	})
	return &UpdatedRows{RowLists: lists, inspector: in, rules: setup.MarkRules(in.cfg)}, nil
}

// Named returns their selection.
func (u *UpdatedRows) Named() *outboxread.IDSelection {
	var rows []loss.Rows
	for _, n := range u.RowLists {
		rows = append(rows, n.Rows())
	}
	return outboxread.NewIDSelection(rows...)
}

// Add notes a row that is being published.
func (u *UpdatedRows) Add(row *outboxread.Row) {
	table := catalog.TableName{Schema: row.Table.Schema, Name: row.Table.Name}
	policy, _ := u.rules.PolicyOf(table, u.inspector.rows.FoldCase)
	if policy.Action != outbox.None {
		u.published.Add(&row.Row)
	}
}

// MarkOrDelete applies after_publish to the rows of Add, unless they have changed again. Kafka must have acknowledged
// them.
func (u *UpdatedRows) MarkOrDelete(ctx context.Context) error {
	rows := afterpublish.NewFailedRows(setup.CommandMarking(u.inspector.cfg), false)
	defer rows.Close()
	_, err := rows.MarkOrDelete(ctx, u.published.Rows)
	return err
}
