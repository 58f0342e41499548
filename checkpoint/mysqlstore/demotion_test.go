package mysqlstore_test

import (
	"testing"

	"outbox-relay/checkpoint/storetest"
	"outbox-relay/internal/testkit/sandbox"
)

func TestPrivilegedAccountDoesNotSaveOnADemotedPrimary(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := open(t, options(m, fresh()))
	must(t, s.Save(t.Context(), storetest.Checkpoint(1)))
	must(t, m.Exec(t.Context(), "SET GLOBAL read_only = ON"))
	wantHint(t, s.Save(t.Context(), storetest.Checkpoint(2)), "is read-only")
}
