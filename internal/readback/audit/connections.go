package audit

import (
	"context"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/mysqlconn"
)

// This file opens the connections that a pass needs. Each pass logs in to MySQL again, while the connections to Kafka
// are reused from one pass to the next.

// connect finds the source's MySQL server, lists its outbox tables, and sets p.reader and p.conn. The connection is
// closed when ctx ends.
//
// The connection must not be reused by the next pass. After a failover has moved the address to another server, an open
// connection would still lead to the old server. The audit would see no new rows there, and would let the cleanup
// delete rows that it has never checked.
func (p *pass) connect(ctx context.Context) (err error) {
	p.tablesListedAt = time.Now()
	// The tables whose rules were removed since the last pass are listed too, so that their last rows are audited.
	if p.reader, err = p.opts.OpenRows(ctx, p.removedRules); err != nil {
		return err
	}
	p.loadRenames()

	if p.reader.Conn == nil {
		p.reader.Conn, err = mysqlconn.Dial(ctx, p.reader.Login)
	}
	p.conn = p.reader.Conn

	// With several tables, a lock on one table must not delay the audit of the others.
	if err == nil && len(p.reader.Tables) > 1 {
		p.reader.LockWait = tableLockWait
		err = p.conn.LimitLockWaits(ctx, tableLockWait)
	}
	return err
}

// kafkaConnection keeps the connections to Kafka open between passes. The zero value is closed.
type kafkaConnection struct {
	cluster *kafkaread.Cluster
	cancel  context.CancelFunc
}

// open makes k.cluster ready for a pass. It refreshes the metadata of the open connections, and calls connect if there
// are none or the refresh fails. ctx must outlive the pass, because the connections are closed shortly after ctx ends.
func (k *kafkaConnection) open(ctx context.Context, connect func(context.Context) (*kafkaread.Cluster, error)) error {
	if k.cluster != nil && k.cluster.Refresh(ctx) == nil {
		return nil
	}

	k.close()
	ctx, cancel := context.WithCancel(ctx)
	cluster, err := connect(withGracePeriod(ctx))
	if err != nil {
		cancel()
		return err
	}
	k.cluster, k.cancel = cluster, cancel
	return nil
}

func (k *kafkaConnection) close() {
	if k.cluster != nil {
		k.cancel()
		k.cluster.Close()
		k.cluster = nil
	}
}

// withGracePeriod returns a context that ends repairGracePeriod after ctx does. A repair in a compacted topic can
// overwrite a newer value of a key, and needs that time to publish the newer value again when the relay stops.
func withGracePeriod(ctx context.Context) context.Context {
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() { time.AfterFunc(repairGracePeriod, cancel) })
	return extended
}
