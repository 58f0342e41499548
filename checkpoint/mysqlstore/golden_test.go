package mysqlstore

import (
	"testing"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	store, err := Open(Options{ // it does not connect
		Name: "orders", Schema: "outbox_relay", Table: "checkpoints", Addresses: []string{golden.Address}, User: "relay",
	})
	if err != nil {
		t.Fatal(err)
	}

	golden.Check(t, "51 The MySQL checkpoint store", func(s *golden.Section) {
		for _, c := range []struct {
			title string
			err   error
		}{
			{"The server is down", golden.Refused()},
			{"The server is read-only", errReadOnly},
			{"A backup holds a lock", &mysql.MySQLError{Number: codeLockWait, Message: "Lock wait timeout exceeded"}},
			{"The password is wrong", &mysql.MySQLError{Number: codeLoginDenied, Message: "Access denied for user 'relay'"}},
			{"A privilege is missing", &mysql.MySQLError{Number: codeTableDenied, Message: "INSERT command denied"}},
		} {
			failure := store.failed(t.Context(), "saving checkpoint", c.err)
			s.Sample(c.title, func(tr *golden.Trouble) { tr.SaveErr = failure })
		}
	})
}
