package mysqlstore_test

import (
	"errors"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/mysqlstore"
	"outbox-relay/checkpoint/storetest"
	"outbox-relay/internal/testkit/sandbox"
)

// The former server stays writable, and the connection to it stays open.
func TestASuccessorFencesAcrossAnAddressThatMoved(t *testing.T) {
	t.Parallel()
	former, next := sandbox.SharedMySQL(t), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	address, o := sandbox.RunProxy(t, former.Addr()), options(former, fresh())
	o.Addresses = []string{address.Addr()}
	first, old := open(t, o), storetest.Checkpoint(1)
	mysqlstore.SetMoveInterval(first, 50*time.Millisecond)
	must(t, first.Save(t.Context(), old))

	address.Retarget(next.Addr())
	newer := storetest.Checkpoint(2)
	newer.FencingToken = old.FencingToken + 1
	must(t, open(t, o).Save(t.Context(), newer))
	sandbox.Eventually(t, "the first instance is fenced", func() bool {
		return errors.Is(first.Save(t.Context(), old), checkpoint.ErrFenced)
	})
}
