package shop

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"strings"

	"outbox-relay/kit/idempotency"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

//go:embed schema
var schema embed.FS

// scripts add to the tables that all services have.
var scripts = map[Role][]string{
	Orders:    {"order"},
	Inventory: {"inventory"},
	Payment:   {"marks"},
	Shipping:  {"shipping", "marks", "leases"},
}

// CreateTables fills the empty database of a role.
func CreateTables(ctx context.Context, db *sql.DB, role Role) error {
	switch role {
	case Provider:
		return runScript(ctx, db, "provider")
	case Reports:
		return errors.Join(runScript(ctx, db, "reports"), inbox.CreateTables(ctx, db))
	}
	err := errors.Join(runScript(ctx, db, "ledger"),
		outbox.CreateTables(ctx, db), inbox.CreateTables(ctx, db), saga.CreateTables(ctx, db))
	if role == Orders {
		err = errors.Join(err, idempotency.CreateTables(ctx, db))
	}
	for _, name := range scripts[role] {
		err = errors.Join(err, runScript(ctx, db, name))
	}
	return err
}

func runScript(ctx context.Context, db *sql.DB, name string) error {
	script, err := schema.ReadFile("schema/" + name + ".sql")
	if err != nil {
		return err
	}
	for statement := range strings.SplitSeq(strings.TrimSpace(string(script)), ";\n") {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%s.sql: %w", name, err)
		}
	}
	return nil
}
