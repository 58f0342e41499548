package audit

import (
	"context"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/mysqlconn"
)

// connect finds the source's server. Each pass logs in again, because an open connection would stay with the former
// server after its address has moved, and would show no new rows.
func (p *pass) connect(ctx context.Context) (err error) {
	p.tablesListedAt = time.Now()
	if p.reader, err = p.opts.OpenRows(ctx, p.removedRules); err != nil {
		return err
	}
	p.loadRenames()
	if p.reader.Conn == nil {
		p.reader.Conn, err = mysqlconn.Dial(ctx, p.reader.Login)
	}
	p.conn = p.reader.Conn
	if err == nil && len(p.reader.Tables) > 1 {
		p.reader.LockWait = tableLockWait
		err = p.conn.LimitLockWaits(ctx, tableLockWait)
	}
	return err
}

// kafkaConnection keeps the connections to Kafka from pass to pass. The zero value is closed.
type kafkaConnection struct {
	cluster *kafkaread.Cluster
	cancel  context.CancelFunc
}

// open leaves the link with current metadata. ctx must outlive the pass.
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

// withGracePeriod returns a context that ends repairGracePeriod after ctx.
func withGracePeriod(ctx context.Context) context.Context {
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() { time.AfterFunc(repairGracePeriod, cancel) })
	return extended
}
