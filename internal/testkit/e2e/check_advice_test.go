package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func TestCheckSaysOnceWhatARunWouldMeet(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	addTable(t, s, "traced")
	insertInto(t, s, "traced")
	sandbox.Require(t, s.ExecMany(t.Context(), `ALTER TABLE traced ADD headers JSON;
		UPDATE traced SET headers = '{"traceparent": "x"}';
		CREATE TABLE events (id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, type TEXT, payload JSON);
		GRANT SELECT ON events TO `+s.Database()))
	r := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	table := func(name string, more ...string) []string {
		return append(more, "tables.2.table="+s.Database()+"."+name, "tables.2.from=latest")
	}
	topics := func(suffix string, more ...string) []string {
		for _, rule := range []string{"0", "1", "2"} {
			more = append(more, "tables."+rule+".topic="+s.Name+suffix+".{event_type}")
		}
		return more
	}
	for _, c := range []struct {
		name  string
		sets  []string
		code  int
		text  string
		times int
	}{
		{"own start position", nil, 0, "has already passed transactions", 0},
		{
			"too few brokers", topics("-new", "kafka.create_topics.enabled=true", "kafka.create_topics.replication_factor=3"),
			1, "replication_factor 3 on 1", 1,
		},
		{"missing certificate", []string{"http.tls.cert=absent.pem", "http.tls.key=absent.key"}, 1, "absent.pem", 1},
		{"port of another relay", []string{"name=other", "checkpoint.path=" + s.Dir + "/other"}, 1, "is in use", 1},
		{"layout of Debezium", table("events"), 1, "preset: debezium", 1},
		{"missing columns", table("events"), 1, "has no column", 1},
		{"a headers column", table("traced"), 0, "headers column", 0},
		{"warning of many topics", topics(""), 0, "a disk failure", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := []string{"check"}
			for _, set := range c.sets {
				args = append(args, "--set="+set)
			}
			out, err := r.Command(testContext(t), args...)
			sandbox.Require(t, err)
			if out.Code != c.code || strings.Count(out.Stdout, c.text) != c.times {
				t.Errorf("want code %d and %d times %q, got %+v", c.code, c.times, c.text, out)
			}
		})
	}
}
