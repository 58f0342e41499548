package servercheck

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/wildcard"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
)

// Table is a watched table, or a pattern in which % matches any run of characters.
type Table struct{ Schema, Name string }

func (t Table) String() string { return display(t.Schema) + "." + display(t.Name) }

func (t Table) isPattern() bool { return wildcard.Is(t.Schema) || wildcard.Is(t.Name) }

func display(name string) string { return quote.Terminal(sqlname.Display(name)) }

// GrantTarget returns what a GRANT must name to cover the table. MySQL has patterns only for databases.
func (t Table) GrantTarget() string {
	switch {
	case wildcard.Is(t.Schema):
		return sqlname.Quote(likeEscapes.Replace(t.Schema)) + ".*"
	case t.isPattern():
		return sqlname.Quote(t.Schema) + ".*"
	}
	return sqlname.Quote(t.Schema) + "." + sqlname.Quote(t.Name)
}

var likeEscapes = strings.NewReplacer(`\`, `\\`, "_", `\_`)

// PartialRevokes says why a grant on a pattern can have no effect.
const PartialRevokes = "with partial_revokes=ON, the server takes a pattern in a GRANT for one database's name"

// IgnoresPatternGrant reports whether a grant on the table's GrantTarget would not cover it.
func (r *Report) IgnoresPatternGrant(t Table) bool {
	return wildcard.Is(t.Schema) && r.vars["partial_revokes"] == on
}

// GrantWithoutPattern returns the remedy and the statements for a server that IgnoresPatternGrant.
func (r *Report) GrantWithoutPattern() (remedy string, statements []string) {
	return "grant SELECT on each database by name, or on every database except mysql", []string{
		"GRANT SELECT ON *.* TO " + r.Account + ";", "REVOKE SELECT ON mysql.* FROM " + r.Account + ";",
	}
}

// PatternDenied reports whether the account could not read a new table of the pattern. It asks for one that does not
// exist: the server checks the privileges first.
func PatternDenied(query Query, t Table) bool {
	fill := strings.NewReplacer(string(wildcard.Any), "probe0").Replace
	_, err := query("SELECT 1 FROM " + sqlname.Quote(fill(t.Schema)) + "." + sqlname.Quote(fill(t.Name)) + " LIMIT 0")
	return mysqlconn.TableDenied(err)
}

// Names of the findings for a table that was not found.
const (
	TableMissing = "table missing" // it does not exist
	TableHidden  = "table hidden"  // it does not exist, or the account has no privilege on it
)

// BaseTables is the condition on information_schema.TABLES for tables whose rows can be in the binlog.
const BaseTables = "TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')"

// CheckTable checks that a table exists and is not a view, or that a pattern matches a table. A missing table is only
// a Warning, because a migration may create it later. It also returns the similar names that the finding mentions.
func (r *Report) CheckTable(query Query, t Table) (f Finding, similar []string, err error) {
	where := matches("TABLE_SCHEMA", t.Schema) + " AND " + matches("TABLE_NAME", t.Name)
	if t.isPattern() {
		where += " AND " + BaseTables
	}
	rows, err := query("SELECT TABLE_TYPE FROM information_schema.TABLES WHERE " + where + " LIMIT 1")
	switch {
	case err != nil:
		return f, nil, err
	case len(rows) > 0 && strings.Contains(rows[0]["TABLE_TYPE"], "VIEW"):
		return Finding{
			Name: View, Severity: Unusable, Remedy: "name the view's base table in the configuration",
			Detail: fmt.Sprintf("%s has no rows in the binlog because it is a view", t),
		}, nil, nil
	case len(rows) > 0:
		return f, nil, nil
	}
	if f, err = r.notListed(query, t); err != nil || f.Severity == Passed {
		return f, nil, err
	}
	similar, err = similarTables(query, t)
	if len(similar) > 0 {
		f.Detail += " (similar names: " + strings.Join(similar, ", ") + ")"
	}
	return f, similar, err
}

// notListed finds out why information_schema does not list a table.
func (r *Report) notListed(query Query, t Table) (Finding, error) {
	hidden := Finding{
		Name: TableHidden, Severity: Warning,
		Detail:   fmt.Sprintf("table %s does not exist, or the user has no privilege on it", t),
		Remedy:   "correct the name in the configuration file or on the command line, create the table, or grant access",
		Commands: []string{"GRANT SELECT ON " + t.GrantTarget() + " TO " + r.Account + ";"},
	}
	if t.isPattern() {
		hidden.Detail = fmt.Sprintf("no table that the user may see matches %s", t)
		if r.IgnoresPatternGrant(t) {
			hidden.Detail += "; " + PartialRevokes
			hidden.Remedy, hidden.Commands = r.GrantWithoutPattern()
		}
		return hidden, nil
	}
	_, err := query("SELECT 1 FROM " + t.GrantTarget() + " LIMIT 0")
	switch {
	case mysqlconn.Denied(err):
		return hidden, nil
	case mysqlconn.TableMissing(err), mysqlconn.HasCode(err, mysqlconn.CodeBadTableName, mysqlconn.CodeBadDatabaseName):
		return Finding{
			Name: TableMissing, Severity: Warning, Detail: fmt.Sprintf("there is no such table as %s", t),
			Remedy: "correct the name in the configuration file or on the command line, or create the table; " +
				"if the file has a rule for a table that was renamed, give the rule the new name and reload",
		}, nil
	}
	return Finding{}, err
}

// matches compares a column in its own collation, which follows lower_case_table_names and can use the index.
func matches(column, name string) string {
	if wildcard.Is(name) {
		return fmt.Sprintf("%s LIKE _utf8mb4 x'%x' ESCAPE '|'", column,
			strings.NewReplacer("|", "||", "_", "|_").Replace(name))
	}
	return fmt.Sprintf("%s = _utf8mb4 x'%x'", column, name)
}

// similarTables returns up to three visible tables that t may be a misspelling of, the closest first.
func similarTables(query Query, t Table) ([]string, error) {
	rows, err := query("SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE " + BaseTables +
		" AND TABLE_SCHEMA NOT IN ('" + strings.Join(systemSchemas, "', '") + "') " +
		"ORDER BY " + matches("TABLE_SCHEMA", t.Schema) + " DESC, 1, 2 LIMIT 5000")
	var names []string
	distances := map[string]int{}
	for _, row := range rows {
		other := Table{row["TABLE_SCHEMA"], row["TABLE_NAME"]}
		schema, name := distance(t.Schema, other.Schema), distance(t.Name, other.Name)
		contained := strings.Contains(other.Name, t.Name) || strings.Contains(t.Name, other.Name)
		if name == 0 || schema <= 2 && (name <= 1+len(t.Name)/5 || contained && len(other.Name) > 3) {
			names = append(names, other.String())
			distances[other.String()] = schema + name
		}
	}
	slices.SortStableFunc(names, func(a, b string) int { return distances[a] - distances[b] })
	return names[:min(len(names), 3)], err
}

// distance is the edit distance between a pattern and a name, ignoring case.
func distance(pattern, name string) int {
	b := []rune(strings.ToLower(name))
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for _, a := range strings.ToLower(pattern) {
		cost := 1
		if a == wildcard.Any {
			cost = 0
		}
		diagonal := row[0]
		row[0] += cost
		for j := range b {
			if a != b[j] {
				diagonal += cost
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+cost, row[j+1]+cost)
		}
	}
	return row[len(b)]
}
