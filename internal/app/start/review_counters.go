package start

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/router"
)

// This file writes the steps that keep new events from reusing the ids of undone ones.

// maxRaised is how many tables get SQL. Each save of the checkpoint stores it.
const maxRaised = 8

const whyRaise = "consumers that deduplicate by id will drop new events that reuse an id, so "

// raiseIDs returns the steps for all outbox tables. A record does not name its table, and in a shared topic it may be
// another service's.
func raiseIDs(ctx context.Context, cfg *config.Config, next uint64) problem.Steps {
	names, err := setup.TablesNow(ctx, cfg, setup.Login(cfg), setup.NamesOf(cfg))
	if err != nil {
		return raiseSteps(nil, 0, next)
	}

	var tables []router.TableName
	for _, name := range names[:min(len(names), maxRaised)] {
		table, err := router.ParseTableName(name)
		if err == nil && canRaise(ctx, cfg, table, next) {
			tables = append(tables, table)
		}
	}
	return raiseSteps(tables, len(names)-len(tables), next)
}

// RaiseIDs returns the step that makes next the lowest id of new rows. It has no SQL unless table is one table's name.
func (Reviewer) RaiseIDs(table string, next uint64) problem.Step {
	var tables []router.TableName
	if name, err := router.ParseTableName(table); err == nil && !name.IsPattern() {
		tables = append(tables, name)
	}
	return raiseSteps(tables, 0, next)[0]
}

// raiseSteps returns the SQL for some tables, and an instruction if there are others.
func raiseSteps(tables []router.TableName, others int, next uint64) problem.Steps {
	if len(tables) == 0 {
		return problem.Hint(fmt.Sprintf("%sraise AUTO_INCREMENT to %d in each outbox table whose counter is lower and "+
			"whose id column can hold that value; leave the other tables unchanged", whyRaise, next))
	}

	var statements []string
	for _, table := range tables {
		statements = append(statements, raiseCounter(table, next))
	}
	text := whyRaise + "raise each table's AUTO_INCREMENT counter, unless it is already higher, with"
	steps := problem.Steps{problem.Run(problem.Fix, text, strings.Join(statements, " "))}

	if others > 0 {
		steps = append(steps, problem.Do("do the same in every other outbox table whose id column can hold that value"))
	}
	return steps
}

// canRaise reports whether a table's counter can be set to next. A relay that only reads the binlog may not see the
// table, whose id is then taken for an INT.
func canRaise(ctx context.Context, cfg *config.Config, table router.TableName, next uint64) bool {
	dataType := "int"
	_ = setup.SourceRotation(cfg).First(ctx, func(c *mysqlconn.Conn) error {
		t, err := catalog.Describe(ctx, c, setup.ReadTimeout, catalog.TableName(table))
		if err != nil {
			return err
		}

		if i := slices.IndexFunc(t.Columns, func(c catalog.Column) bool { return c.AutoIncrement }); i >= 0 {
			dataType = t.Columns[i].DataType
		}
		return nil
	})
	return leavesRoom(dataType, next)
}

// leavesRoom reports whether a counter of that type has half of its signed range left at next. The id may be that of a
// table with a wider type, and a counter at its end makes every INSERT fail.
func leavesRoom(dataType string, next uint64) bool {
	const maxInt24 = 1<<23 - 1
	highest := map[string]uint64{
		"tinyint": math.MaxInt8, "smallint": math.MaxInt16, "mediumint": maxInt24, "int": math.MaxInt32,
	}
	return dataType == "bigint" || next <= highest[dataType]/2
}

// raiseCounter returns SQL that never lowers a counter. A plain ALTER would, down to the highest row that is left, if
// the application has passed next since this was printed. The lock keeps it from passing next in between.
func raiseCounter(table router.TableName, next uint64) string {
	name := sqlname.QuoteTable(table)
	return strings.Join([]string{
		"SET /*!80003 SESSION information_schema_stats_expiry = 0, */ @raise = NULL;",
		fmt.Sprintf("LOCK TABLES %s WRITE;", name),
		fmt.Sprintf("SET @raise = (SELECT IF(MAX(AUTO_INCREMENT) < %d, %s, 'DO 0') FROM information_schema.TABLES "+
			"WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s);", next,
			readableLiteral(fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d", name, next)),
			readableLiteral(table.Schema), readableLiteral(table.Name)),
		"PREPARE raise_counter FROM @raise; EXECUTE raise_counter; UNLOCK TABLES;",
	}, " ")
}

// readableLiteral returns an SQL string. It is in hexadecimal if its meaning could depend on the session.
func readableLiteral(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' || r == '\'' || r == '\\' }) {
		return sqlname.Literal(text)
	}
	return "'" + text + "'"
}
