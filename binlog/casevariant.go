package binlog

import (
	"fmt"

	"outbox-relay/binlog/wildcard"
	"outbox-relay/internal/mysql/sqlname"
)

// caseVariant is an unwatched table of the current statement whose name differs from a rule's only in case.
type caseVariant struct {
	id         uint64
	name, rule TableName
}

// checkCase is called for an insert into an unwatched table. It halts if the table is a case variant of a rule's table
// and that one cannot be found: the rule is then misspelled, and going on would move the checkpoint past outbox rows.
func (r *Reader) checkCase(id uint64) error {
	for _, v := range r.group.variants {
		if v.id != id || r.guard.distinct[v.name] {
			continue
		}
		if r.o.HaltOnCaseVariant {
			return r.stop(ReasonTableNames,
				fmt.Sprintf("rows were inserted into %q, which matches %q ignoring case but was not found at startup",
					v.name, v.rule),
				`to publish them, add "from: latest" to the rule and restart; `+
					"if the relay cannot see the table, also copy the rule with the table's exact name", nil)
		}
		exact := v.exact()
		exists, err := r.lookUpTable(exact, func(c *Conn) (bool, error) { return r.watchedExists(c, exact) })
		if err != nil {
			return err
		}
		if !exists {
			return r.stop(ReasonTableNames,
				fmt.Sprintf("rows were inserted into %q, but the rule names %q, which cannot be found; "+
					"table names are case-sensitive on this server", v.name, exact),
				`to publish them, correct the case in the rule, add "from: latest" to it and reload; `+
					"if both tables exist, grant the relay SELECT on the rule's table and reload", nil)
		}
		r.guard.distinct.add(v.name)
		r.log.Warn("not publishing a table whose name differs from a watched table's only in case",
			"table", v.name.String(), "watched", exact.String(), "gtid", r.openGTID())
	}
	return nil
}

// exact returns the variant's name with the rule's spelling in the parts that differ. It may be a pattern.
func (v caseVariant) exact() TableName {
	exact := v.name
	if !wildcard.Match(v.rule.Schema, v.name.Schema, false) {
		exact.Schema = v.rule.Schema
	}
	if !wildcard.Match(v.rule.Name, v.name.Name, false) {
		exact.Name = v.rule.Name
	}
	return exact
}

// watchedExists reports whether there is evidence of a watched table with that name or pattern.
func (r *Reader) watchedExists(c *Conn, name TableName) (bool, error) {
	if name.IsPattern() {
		tables, err := c.MatchingTables(r.ctx, lookupTimeout, name, false)
		return len(tables) > 0, err
	}
	open := "SELECT 1 FROM " + sqlname.Quote(name.Schema) + "." + sqlname.Quote(name.Name) + " LIMIT 0"
	switch _, err := c.Rows(r.ctx, lookupTimeout, open); {
	case TableMissing(err):
		return false, nil
	case TableDenied(err): // whether or not the table exists, so only an earlier table map can show it
		t := r.watched.find([]byte(name.Schema), []byte(name.Name))
		return t != nil && t.columns != nil, nil
	default:
		return err == nil, err
	}
}
