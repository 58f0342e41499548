package poll

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestSessionsOutlastTheTimeoutOfTheirTransactions(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec(insertion("a"))
	p, _ := f.start()
	f.publishes(p, "1")
	reader, writer := p.conn, p.writer.conn
	time.Sleep(12 * time.Second)
	f.exec(insertion("a"))
	f.publishes(p, "2")
	if p.conn != reader || p.writer.conn != writer {
		t.Error("the server ended an idle session")
	}
}
