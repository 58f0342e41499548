package mysqlstore_test

import (
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint/storetest"
	"outbox-relay/internal/testkit/sandbox"
)

// In each case exactly one purged transaction is missing from the checkpoint.
//
//tier:long
func TestAPurgedTransactionIsNotMistakenForTheSave(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--binlog-transaction-compression=ON"}})
	o := options(m, "store")
	o.OnSource = true
	s, c, db := open(t, o), storetest.Checkpoint(1), m.DB(t, "")
	save := func() { must(t, s.Save(t.Context(), c)) }
	write := func() { must(t, m.Exec(t.Context(), "CREATE DATABASE "+fresh())) }
	purge := func() {
		must(t, m.Exec(t.Context(), "FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"))
	}
	check := func(situation string, wantAdded uint64, steps ...func()) {
		t.Helper()
		var executed string
		must(t, db.QueryRow("SELECT @@gtid_executed").Scan(&executed))
		var err error
		c.GTIDSet, err = gtid.ParseSet(executed)
		must(t, err)
		for _, step := range steps {
			step()
		}
		got, err := s.Load(t.Context())
		must(t, err)
		if added := gtid.Minus(got.GTIDSet, c.GTIDSet); added.Count() != wantAdded {
			t.Errorf("%s: Load added %q", situation, added)
		}
	}
	save()
	check("the save is purged", 1, save, purge, write)
	check("the transaction before the save is purged", 0, write, purge, save)
	m.SetArgs("--binlog-ignore-db=store")
	must(t, m.Restart(t.Context()))
	check("saves are not in the binlog", 0, save, write, purge)
}

func TestOverwriteReplacesADamagedRow(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	o := options(m, fresh())
	must(t, open(t, o).Save(t.Context(), storetest.Checkpoint(1)))
	must(t, m.Exec(t.Context(), "UPDATE "+o.Schema+".`check``points` SET checkpoint = '{', fencing_token = 9"))
	must(t, open(t, o).Overwrite(t.Context(), storetest.Checkpoint(2)))
	if c, err := open(t, o).Load(t.Context()); err != nil || c.BinlogPosition != 4+2 {
		t.Errorf("got %+v, %v", c, err)
	}
}
