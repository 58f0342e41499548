package servercheck

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/mysql/mysqlconn"
)

// filter holds the rules by which a server drops row events, as comma-separated lists.
type filter struct {
	doDB, ignoreDB, doTable, ignoreTable, wildDo, wildIgnore, rewriteDB string
	fold                                                                bool
}

func (r *Report) filterOf(c channel) filter {
	return filter{
		doDB: c["Replicate_Do_DB"], ignoreDB: c["Replicate_Ignore_DB"], rewriteDB: c["Replicate_Rewrite_DB"],
		doTable: c["Replicate_Do_Table"], ignoreTable: c["Replicate_Ignore_Table"],
		wildDo: c["Replicate_Wild_Do_Table"], wildIgnore: c["Replicate_Wild_Ignore_Table"], fold: r.foldsCase(),
	}
}

func (f filter) hasRules() bool { return f != filter{fold: f.fold} }

// Filtered reports whether the server shows any replication or binlog filter, even one that keeps the watched tables.
func (r *Report) Filtered() bool {
	return r.logsPart || slices.ContainsFunc(r.channels, func(c channel) bool { return r.filterOf(c).hasRules() })
}

// verdict is what a filter does to a table. A pattern passes only if every table that it could match does.
type verdict int

const (
	passes   verdict = iota
	unlisted         // a list of what to keep leaves it out
	ignored          // a rule drops it by name
)

// apply evaluates the rules in the server's order: rewrites, databases, exact tables, wildcards. It also returns the
// suffix of the option that decided.
func (f filter) apply(t Table) (verdict, string) {
	switch {
	case f.rewritesAway(t):
		return ignored, "rewrite-db"
	case f.doDB != "" && !f.covers(f.doDB, exactGlob, t.Schema):
		return unlisted, "do-db"
	case f.doDB == "" && f.touches(f.ignoreDB, exactGlob, Table{Schema: t.Schema}):
		return ignored, "ignore-db"
	case f.covers(f.doTable, exactGlob, t.Schema+"."+t.Name):
		return passes, ""
	case f.touches(f.ignoreTable, exactGlob, t):
		return ignored, "ignore-table"
	case f.covers(f.wildDo, likeGlob, t.Schema+"."+t.Name):
		return passes, ""
	case f.touches(f.wildIgnore, likeGlob, t):
		return ignored, "wild-ignore-table"
	case f.doTable != "":
		return unlisted, "do-table"
	case f.wildDo != "":
		return unlisted, "wild-do-table"
	}
	return passes, ""
}

func (f filter) folded(s string) string {
	if f.fold {
		return strings.ToLower(s)
	}
	return s
}

func (f filter) rules(list string) []string {
	return strings.FieldsFunc(f.folded(list), func(r rune) bool { return r == ',' })
}

// covers reports whether one rule of the list matches everything that the name stands for.
func (f filter) covers(list string, parse func(string) glob, name string) bool {
	watched := watchedGlob(f.folded(name))
	return slices.ContainsFunc(f.rules(list), func(rule string) bool { return parse(rule).covers(watched) })
}

// Managed servers routinely filter these, and no pattern is meant to find an outbox in them.
var systemSchemas = []string{"mysql", "sys", "performance_schema", "information_schema", "innodb_memcache"}

// touches reports whether a rule of the list matches anything that t stands for. Without a Name, t is a database.
func (f filter) touches(list string, parse func(string) glob, t Table) bool {
	return slices.ContainsFunc(f.rules(list), func(rule string) bool {
		schema, name := rule, ""
		if t.Name != "" {
			if parse(rule).covers(watchedGlob(f.folded(t.Schema + "." + t.Name))) { // names may contain dots
				return true
			}
			schema, name, _ = strings.Cut(rule, ".")
		}
		if schema != t.Schema && slices.Contains(systemSchemas, strings.ReplaceAll(schema, `\`, "")) {
			return false
		}
		return parse(schema).overlaps(watchedGlob(f.folded(t.Schema))) && parse(name).overlaps(watchedGlob(f.folded(t.Name)))
	})
}

// rewritesAway reports whether rows of t are moved to a database that t does not match. Rules read "(from,to)",
// or on MariaDB "from->to".
func (f filter) rewritesAway(t Table) bool {
	names, schema := f.rules(strings.ReplaceAll(f.rewriteDB, "->", ",")), Table{Schema: t.Schema}
	for i := 0; i+1 < len(names); i += 2 {
		from, to := strings.TrimPrefix(names[i], "("), strings.TrimSuffix(names[i+1], ")")
		if f.touches(from, exactGlob, schema) && !f.touches(to, exactGlob, schema) {
			return true
		}
	}
	return false
}

func (r *Report) checkBinlogFilter(query Query) error {
	rows, err := query.Either("SHOW BINARY LOG STATUS", "SHOW MASTER STATUS")
	if err != nil && !mysqlconn.Denied(err) { // checkChannels reports the privilege
		return fmt.Errorf("reading the binlog filters: %w", err)
	}
	for _, row := range rows {
		f := filter{doDB: row["Binlog_Do_DB"], ignoreDB: row["Binlog_Ignore_DB"], fold: r.foldsCase()}
		r.Findings = append(r.Findings, r.binlogFilters(f)...)
		r.logsPart = f.hasRules()
	}
	return nil
}

func (r *Report) binlogFilters(f filter) (findings []Finding) {
	for _, t := range r.options.Tables {
		if v, option := f.apply(t); v != passes {
			findings = append(findings, Finding{
				Name: BinlogFilter, Severity: Unusable, Rules: r.rulesOf(nil, f),
				Detail: fmt.Sprintf("the server leaves database %s out of its binlog (binlog-%s)", display(t.Schema), option),
				Remedy: "restart the server without that option" + orNarrow(t) + "; rows that are not in any server's binlog " +
					"can only be published with a snapshot",
			})
		}
	}
	return findings
}

func orNarrow(t Table) string {
	if t.isPattern() {
		return ", or narrow the pattern to tables that the filter keeps"
	}
	return ""
}

// replicationFilters finds the watched tables that a channel drops by name, or that no channel keeps.
func (r *Report) replicationFilters(channels []channel) []Finding {
	var findings []Finding
	for _, t := range r.options.Tables {
		kept, severity, option := false, Passed, ""
		for _, c := range channels {
			switch v, by := r.filterOf(c).apply(t); {
			case v == passes:
				kept = true
			case v == ignored && (c.applies() || !r.options.Primary):
				severity, option = Unusable, by
			case option == "":
				option = by
			}
		}
		remedy := usePrimary + orNarrow(t)
		if severity == Passed && !kept && option != "" {
			severity, remedy = r.unlessPrimary(Unusable), remedy+r.ifPrimary()
		}
		if severity != Passed {
			findings = append(findings, Finding{
				Name: ReplicationFilter, Severity: severity, Rules: r.rulesOf(channels, filter{}),
				Detail: fmt.Sprintf("a replication filter (replicate-%s) drops rows of %s", option, t),
				Remedy: remedy + "; removing the filter does not bring back the rows that it dropped",
			})
		}
	}
	return findings
}

// carriesWatched reports whether outbox rows can arrive through the channel.
func (r *Report) carriesWatched(c channel) bool {
	return slices.ContainsFunc(r.options.Tables, func(t Table) bool {
		v, _ := r.filterOf(c).apply(t)
		return v == passes
	})
}

// CanRecheckFilters reports whether RecheckFilters can find anything on this server.
func (r *Report) CanRecheckFilters() bool { return r.visible && (!r.Galera() || r.Replica()) }

// RecheckFilters repeats only the check of the replication filters, which can change while the server runs.
func (r *Report) RecheckFilters(query Query) ([]Finding, error) {
	channels, _, err := r.readChannels(query)
	return r.replicationFilters(channels), err
}
