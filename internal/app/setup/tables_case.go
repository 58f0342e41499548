package setup

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/router"
)

// spellingTimeout bounds each lookup of MatchTableCase, which delays the start.
const spellingTimeout = 8 * time.Second

// MatchTableCase applies source.ignore_table_case: it respells the rules' tables as the servers do, so that everything
// else works with exact names. It returns a warning for each change. If nothing responds, the rules stay as they are,
// and the reader halts at an insert into a table that they misspell.
func MatchTableCase(ctx context.Context, cfg *config.Config) (warnings []config.Fault) {
	each := cfg.Each()
	found := make([][]router.TableName, len(each))
	var lookups sync.WaitGroup
	for i, one := range each {
		if one.Source.IgnoreTableCase {
			lookups.Go(func() { found[i] = knownTables(ctx, one) })
		}
	}
	lookups.Wait()
	for i, s := range cfg.Sources {
		if s.Tables != nil {
			warnings = append(warnings, respell(&cfg.Sources[i].Tables, found[i], each[i])...)
			found[i] = nil
		}
	}
	return append(warnings, respell(&cfg.Tables, slices.Concat(found...), cfg)...)
}

// respell gives a list of rules the spellings of the known tables. cfg locates the list for the warnings.
func respell(list *[]config.Table, known []router.TableName, cfg *config.Config) (warnings []config.Fault) {
	var rules []config.Table
	for i, rule := range *list {
		written := rule.Table
		for _, name := range spellings(router.TableName{Schema: written.Schema, Name: written.Table}, known) {
			rule.Table = config.TableName{Schema: name.Schema, Table: name.Name}
			rules = append(rules, rule)
			if rule.Table != written {
				warnings = append(warnings, cfg.Fault(fmt.Sprintf("tables[%d].table", i),
					fmt.Sprintf("also matches %s, ignoring case", rule.Table), "prefer the server's spelling"))
			}
		}
	}
	*list = rules
	return warnings
}

// spellings returns the names that take the place of a rule's table or pattern.
func spellings(written router.TableName, known []router.TableName) (names []router.TableName) {
	for _, t := range known {
		if written.Covers(t, true) && !written.Covers(t, false) && !slices.Contains(names, t) {
			names = append(names, t)
		}
	}
	if len(names) == 0 || written.IsPattern() || slices.Contains(known, written) {
		return slices.Insert(names, 0, written)
	}
	return names
}

// knownTables lists the source's tables or, if it does not respond, those that the last run watched.
func knownTables(ctx context.Context, cfg *config.Config) (tables []router.TableName) {
	tables, err := caseSensitiveTables(ctx, cfg)
	if err == nil {
		return tables
	}
	ctx, cancel := context.WithTimeout(ctx, spellingTimeout)
	defer cancel()
	if stored, err := ReadCheckpoint(ctx, cfg); err == nil {
		for _, text := range stored.Tables {
			if name, err := router.ParseTableName(text); err == nil {
				tables = append(tables, name)
			}
		}
	}
	return tables
}

// caseSensitiveTables returns none for a server that ignores case itself.
func caseSensitiveTables(ctx context.Context, cfg *config.Config) (tables []router.TableName, err error) {
	ctx, cancel := context.WithTimeout(ctx, spellingTimeout)
	defer cancel()
	err = OnSource(ctx, cfg, func(c *binlog.Conn) error {
		rows, err := c.Rows(ctx, spellingTimeout, "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES "+
			"WHERE TABLE_TYPE NOT LIKE '%VIEW' AND @@lower_case_table_names = 0 ORDER BY 1, 2")
		for _, row := range rows {
			tables = append(tables, router.TableName{Schema: row[0], Name: row[1]})
		}
		return err
	})
	return tables, err
}
