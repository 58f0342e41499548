//tier:long

package e2e_test

import (
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
)

// No correction changes the key, value or headers that the rule can build. The rule rejects the rows "b" and "c", and
// Kafka the rows "d" and "e".
func TestClearingBadHeadersOrCorrectingATimeOrPartitionEndsTheHalt(t *testing.T) {
	t.Parallel()
	const (
		columns = fixKey + ", h JSON, p INT DEFAULT 0, ts DATETIME(3) DEFAULT NOW(3)"
		rule    = `, headers: [{name: id, value: "{id}"}, {name: "*", value: "{h}"}], partition: p, timestamp: ts`
	)
	site, topic := newPlainSite(t, e2e.SiteOptions{}, false, columns, rule+marks)
	s := fixSite{site, topic}
	alterTopics(t, s.kafka, map[string]string{"message.timestamp.before.max.ms": "172800000"}, topic)
	s.options.Args = []string{"--set=source.heartbeat=1s"}
	s.run()
	s.exec(rowsOf("a"))

	for _, c := range []struct{ value, column, bad string }{
		{"b", "h", "'[1]'"},
		{"c", "ts", "NULL"},
		{"d", "ts", "'2001-01-01'"},
		{"e", "p", "9"},
	} {
		s.exec("INSERT INTO plain_1 SET k = 'k', v = '" + c.value + "', " + c.column + " = " + c.bad)
		id := s.listed(problem.PoisonRow).ID
		s.exec("UPDATE plain_1 SET " + c.column + " = DEFAULT WHERE v = '" + c.value + "'")

		s.fix(0, "Published the corrected row", id, "--yes")
		if t.Failed() {
			t.Fatalf("the halt at %s = %s has not ended", c.column, c.bad)
		}
	}
	s.expectEnd("abcde")
}
