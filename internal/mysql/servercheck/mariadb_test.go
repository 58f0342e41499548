package servercheck

import (
	"maps"
	"strings"
	"testing"
)

//tier:long
func TestMariaDBSettingsThatHideWrites(t *testing.T) {
	node := variables{"wsrep_on": on, "wsrep_gtid_mode": on, "wsrep_gtid_domain_id": "9", "gtid_domain_id": "1"}
	with := func(name, value string) variables {
		vars := maps.Clone(node)
		vars[name] = value
		return vars
	}
	for _, c := range []struct {
		vars    variables
		channel channel
		want    Severity
		text    string
	}{
		{node, nil, Passed, ""},
		{with("wsrep_gtid_mode", off), nil, Advice, "wsrep_gtid_mode=ON"},
		{with("gtid_domain_id", "9"), nil, Advice, "gtid_domain_id"},
		{with("wsrep_forced_binlog_format", "STATEMENT"), nil, Unusable, "wsrep_forced_binlog_format"},
		{with("replicate_wild_ignore_table", "app.%"), nil, Unusable, "wild-ignore-table"},
		{with("replicate_ignore_db", "other"), nil, Passed, ""},
		{variables{"replicate_events_marked_for_skip": "REPLICATE"}, nil, Passed, ""},
		{variables{"replicate_events_marked_for_skip": "FILTER_ON_MASTER"}, nil, Stale, "skip_replication"},
		{variables{}, channel{"Replicate_Ignore_Server_Ids": "3"}, Stale, "IGNORE_SERVER_IDS"},
		{variables{}, channel{"Replicate_Do_Domain_Ids": "3"}, Stale, "DO_DOMAIN_IDS"},
	} {
		r := Report{vars: maps.Clone(c.vars), options: Options{Tables: []Table{{"app", "outbox"}}}}
		r.vars["version"] = "11.8.9-MariaDB"
		r.checkMariaDBFilters(c.channel)
		if err := r.checkGalera(func(string) ([]Row, error) { return nil, nil }); err != nil {
			t.Fatal(err)
		}
		if got := Worst(r.Findings); got.Severity != c.want || !strings.Contains(got.Detail+got.Remedy, c.text) {
			t.Errorf("%v %v: got %+v, want severity %d and %q", c.vars, c.channel, got, c.want, c.text)
		}
	}
}
