package snapshot_test

import (
	"errors"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestRemovingAFilterDoesNotMakeTheTableComplete(t *testing.T) {
	t.Parallel()
	b := newBenchOn(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), "CREATE TABLE o (id INT PRIMARY KEY)",
		"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'") // never started
	r := b.open(b.begin("o"), snapshot.Table{Name: b.name("o")})
	for _, c := range []struct{ ignored, want string }{{b.database, "replicate-ignore-db"}, {"", "may lack rows"}} {
		b.exec("CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (" + c.ignored + ")")
		_, err := r.Next(b.ctx)
		var halt *binlog.SourceError
		if !errors.As(err, &halt) || halt.Reason != binlog.ReasonFiltered || !strings.Contains(halt.Detail, c.want) {
			t.Fatalf("ignoring %q: got %v, want a halt with %q", c.ignored, err, c.want)
		}
	}
}
