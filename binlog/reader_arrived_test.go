package binlog_test

import (
	"crypto/tls"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/testkit/sandbox"
)

// A live server sends each transaction as a small TLS record. A reader that flushed and lingered after each record
// could publish only one transaction per linger.
func TestTransactionsThatHaveArrivedAreNotFlushedOneByOne(t *testing.T) {
	t.Parallel()
	const transactions = 100
	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{}) // the writes of other tests would add reads

	for name, config := range map[string]func(string) (*tls.Config, error){"plain": nil, "TLS": unverified} {
		t.Run(name, func(t *testing.T) {
			waits := 0
			b := newBench(t, server, func(o *binlog.Options) {
				o.Login.TLS = config
				o.BeforeWait = func() { waits++ }
			})
			b.exec("INSERT INTO o(aggregate_id) VALUES ('connected')")
			b.rows(1)

			for range transactions {
				b.exec("INSERT INTO o(aggregate_id) VALUES ('waiting')")
			}

			waits = 0
			b.rows(transactions)
			if waits > transactions/5 {
				t.Errorf("%d transactions that had arrived took %d reads", transactions, waits)
			}
		})
	}
}
