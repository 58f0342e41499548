package mysqlstore_test

import (
	"context"
	"errors"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/mysqlstore"
	"outbox-relay/checkpoint/storetest"
	"outbox-relay/internal/testkit/sandbox"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

//tier:long
func TestAStaleReplicaIsNotAFirstStart(t *testing.T) {
	t.Parallel()
	primary, replica := sandbox.SharedMySQL(t), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	// The channel is never started, so the replica has none of the primary's saves.
	must(t, replica.Exec(t.Context(), "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1"))
	o := options(primary, fresh())
	store := func(addresses ...string) *mysqlstore.Store {
		o.Addresses = addresses
		return open(t, o)
	}
	wantPrimarys := func(situation string) {
		t.Helper()
		if c, err := store(replica.Addr(), primary.Addr()).Load(t.Context()); err != nil || c.BinlogPosition != 4+2 {
			t.Errorf("%s: got %+v, %v", situation, c, err)
		}
	}
	must(t, store(primary.Addr()).Save(t.Context(), storetest.Checkpoint(2)))
	for _, c := range []struct{ readOnly, want string }{{"ON", "is read-only"}, {"OFF", "may be a stale replica"}} {
		must(t, replica.Exec(t.Context(), "SET GLOBAL read_only = "+c.readOnly))
		wantPrimarys("read_only " + c.readOnly)
		_, err := store(replica.Addr(), "127.0.0.1:1").Load(t.Context())
		wantHint(t, err, "cannot confirm a first start", c.want, "127.0.0.1:1")
		wantPassing(t, err, true)
	}

	must(t, store(replica.Addr()).Save(t.Context(), storetest.Checkpoint(1)))
	wantPrimarys("an older checkpoint on the replica")

	must(t, store(primary.Addr()).Remove(t.Context()))
	_, err := store(primary.Addr(), replica.Addr()).Load(t.Context())
	if !errors.Is(err, checkpoint.ErrLost) {
		t.Errorf("only the replica has a checkpoint: got %v", err)
	}
	wantHint(t, err, "checkpoint set "+storetest.Checkpoint(1).GTIDSet.String())
	if _, err := store("127.0.0.1:1", primary.Addr()).Load(t.Context()); !errors.Is(err, checkpoint.ErrNotFound) {
		t.Errorf("the primary has none and a replica is down: got %v", err)
	}
}

func TestThePrintedGrantQuotesTheUser(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	o := options(m, fresh())
	account := "'o''" + o.Schema + "'@'%'"
	must(t, m.Exec(t.Context(), "CREATE USER "+account+" IDENTIFIED BY 'secret'"))
	o.User, o.Password = "o'"+o.Schema, func(context.Context) (string, error) { return "secret", nil }
	_, err := open(t, o).Load(t.Context())
	wantHint(t, err, "TO "+account+";")
}
