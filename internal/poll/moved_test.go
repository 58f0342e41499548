package poll

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/sandbox"
)

// The former server stays writable, and the connections to it stay open.
//
//tier:long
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
	f.until(p.addressWatch.Moved)
	backlog.opened = time.Time{}
	f.must(backlog.measure(f.ctx, values))
	f.equal(values[series{pendingDesc, f.o.Marking[0].Table.String()}], "1")
	f.publishes(p, "2")
	f.equal(f.value("status"), "PUBLISHED")
}

//tier:slow
func TestAnAddressThatMovedToWhereLoginsFailIsReported(t *testing.T) {
	t.Parallel()
	former, next := sandbox.MySQLNoBinlog.Shared(t), sandbox.MySQL57.Shared(t)
	f := newFixture(t, former, plain+status)
	address, user := sandbox.RunProxy(t, former.Addr()), "moved_"+rand.Text()
	f.exec("CREATE USER " + user + " IDENTIFIED BY 'relay'")
	defer f.exec("DROP USER " + user)
	f.exec("GRANT ALL ON *.* TO " + user)
	f.o.Primary.Login = mysqlconn.Login{
		User: user, Password: func(context.Context) (string, error) { return "relay", nil },
	}
	f.o.Primary.Addresses, f.moveInterval = []string{address.Addr()}, 50*time.Millisecond
	p, _ := f.start()
	warns := func(text string) bool {
		f.claim(p)
		return strings.Contains(strings.Join(problem.Lines(p.Status().Warnings), " "), text)
	}
	const failing = "new connections fail"
	f.equal(warns(failing), "false")
	for target, text := range map[string]string{next.Addr(): "refuses user", sandbox.ReserveAddr(t): failing} {
		address.Retarget(target)
		f.until(func() bool { return warns(text) })
		address.Retarget(former.Addr())
		f.until(func() bool { return !warns(failing) })
	}
}
