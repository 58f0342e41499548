package compat

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/saga"
)

// applySchemas creates the tables of a build's kit from its DDL files, as a user's migration would.
func applySchemas(t *testing.T, b *build, db *sql.DB) {
	for _, name := range []string{"inbox", "saga"} {
		script, err := os.ReadFile(filepath.Join(b.dir, "kit", name, "schema.sql"))
		must(t, err)
		execScript(t, db, string(script))
	}
}

func execScript(t *testing.T, db *sql.DB, script string) {
	for statement := range strings.SplitSeq(strings.TrimSpace(script), ";\n") {
		kittest.Exec(t, db, statement)
	}
}

// upgradeKitTables runs the statements of the kit's manual.
func upgradeKitTables(t *testing.T, db *sql.DB) {
	page, err := os.ReadFile(filepath.Join(current.dir, "kit", "README.md"))
	must(t, err)
	_, block, _ := strings.Cut(string(page), "```mysql\n")
	block, _, _ = strings.Cut(block, "```")
	execScript(t, db, block)
}

func TestTheManualUpgradesTheKitsTables(t *testing.T) {
	t.Parallel()
	describe := func(db *sql.DB) (all string) {
		for _, table := range []string{"inbox_dead_letters", "saga_instances"} {
			var definition string
			must(t, db.QueryRow("SHOW CREATE TABLE "+table).Scan(new(string), &definition))
			all += definition
		}
		return all
	}

	want := describe(kittest.DB(t, inbox.CreateTables, saga.CreateTables))
	for _, released := range since(t, second) {
		db := kittest.DB(t)
		applySchemas(t, released, db)
		upgradeKitTables(t, db)
		kittest.Equal(t, describe(db), want)
	}
}

// This kit parks an event in the release's table. The upgrade then has to index the dead letters that are in it.
func TestKitParksInTheTableOfARelease(t *testing.T) {
	t.Parallel()
	for _, released := range since(t, second) {
		t.Run(released.name, func(t *testing.T) {
			t.Parallel()
			db := kittest.DB(t)
			applySchemas(t, released, db)
			brokers, topic := kittest.ExampleKey("key", "bad", "next")
			c, err := inbox.New(inbox.Config{
				Name: topic, DB: db, Brokers: brokers, Topics: []string{topic},
				Handler: func(_ context.Context, tx *sql.Tx, m *inbox.Message) error {
					if m.ID == "bad" {
						return inbox.Permanent(errors.New("unknown currency"))
					}
					return kittest.AddEffect(tx, m.ID)
				},
			})
			must(t, err)

			stop := kittest.Go(t, c.Run)
			kittest.Await(t, "0 <nil>", func() string { return fmt.Sprint(c.Lag()) })
			stop()
			kittest.Equal(t, fmt.Sprint(c.Redrive(t.Context())), "{0 2} <nil>")
			upgradeKitTables(t, db)
			kittest.Equal(t, fmt.Sprint(c.Redrive(t.Context())), "{0 2} <nil>")
			kittest.Equal(t, kittest.Effects(t, db), "")
		})
	}
}
