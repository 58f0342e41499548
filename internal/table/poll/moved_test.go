package poll

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// The former server stays writable, and the connections to it stay open.
func TestAnAddressThatMovedIsFollowed(t *testing.T) {
	t.Parallel()
	former, next := sandbox.MySQLNoBinlog.Shared(t), sandbox.MySQL57.Shared(t)
	f := newFixture(t, former, plain+status)
	address := sandbox.RunProxy(t, former.Addr())
	f.o.Primary.Addresses, f.moveInterval = []string{address.Addr()}, 50*time.Millisecond
	f.exec(insertion("a"))
	p, _ := f.start()
	f.publishes(p, "1")
	backlog, values := NewBacklog(f.o), map[series]float64{}
	defer backlog.disconnect()
	f.must(backlog.measure(f.ctx, values))

	schema := f.o.Marking[0].Table.Schema
	f.must(next.Exec(f.ctx, "CREATE DATABASE "+schema))
	defer func() { f.must(next.Exec(f.ctx, "DROP DATABASE "+schema)) }()
	f.db = next.DB(t, schema)
	f.exec("CREATE TABLE outbox (" + plain + status + ") AUTO_INCREMENT = 2")
	f.exec(insertion("b"))
	address.Retarget(next.Addr())
	f.until(p.moved.Load)
	backlog.opened = time.Time{}
	f.must(backlog.measure(f.ctx, values))
	f.equal(values[series{pendingDesc, f.o.Marking[0].Table.String()}], "1")
	f.publishes(p, "2")
	f.equal(f.value("status"), "PUBLISHED")
}
