package servercheck

import (
	"maps"
	"slices"
	"strings"
)

// Rules are a server's filters at one moment. Checkpoints store them, so that they can be evaluated again after the
// relay's configuration has changed.
type Rules struct {
	Channels       []channel `json:"channels,omitempty"`
	BinlogDoDB     string    `json:"binlog_do_db,omitempty"`
	BinlogIgnoreDB string    `json:"binlog_ignore_db,omitempty"`
	Variables      variables `json:"variables"`
}

func (r *Report) rulesOf(channels []channel, binlog filter) *Rules {
	rules := &Rules{BinlogDoDB: binlog.doDB, BinlogIgnoreDB: binlog.ignoreDB, Variables: variables{}}
	for _, name := range []string{"read_only", "innodb_read_only", "lower_case_table_names"} {
		rules.Variables[name] = r.vars[name]
	}
	for _, c := range channels {
		c = maps.Clone(c)
		maps.DeleteFunc(c, func(name, value string) bool {
			return value == "" || !strings.HasPrefix(name, "Replicate_") && name != "Replica_SQL_Running"
		})
		rules.Channels = append(rules.Channels, c)
	}
	return rules
}

// Drop reports whether the rules made the server Unusable for a relay with these options.
func (rules Rules) Drop(o Options) bool {
	r := Report{options: o, vars: rules.Variables}
	r.options.Primary = o.Primary && !r.readOnly()
	binlog := filter{doDB: rules.BinlogDoDB, ignoreDB: rules.BinlogIgnoreDB, fold: r.foldsCase()}
	return Worst(slices.Concat(r.binlogFilters(binlog), r.replicationFilters(rules.Channels))).Severity == Unusable
}
