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
	p.listed = time.Now()
	if p.rows, err = p.o.OpenRows(ctx, p.retired); err != nil {
		return err
	}
	p.learnRenames()
	if p.rows.Conn == nil {
		p.rows.Conn, err = mysqlconn.Dial(ctx, p.rows.Login)
	}
	p.conn = p.rows.Conn
	if err == nil && len(p.rows.Tables) > 1 {
		p.rows.LockWait = lockWait
		err = p.conn.LimitLockWaits(ctx, lockWait)
	}
	return err
}

// kafkaLink keeps the connections to Kafka from pass to pass. The zero value is closed.
type kafkaLink struct {
	cluster *kafkaread.Cluster
	cancel  context.CancelFunc
}

// open leaves the link with current metadata. ctx must outlive the pass.
func (l *kafkaLink) open(ctx context.Context, connect func(context.Context) (*kafkaread.Cluster, error)) error {
	if l.cluster != nil && l.cluster.Refresh(ctx) == nil {
		return nil
	}
	l.close()
	ctx, cancel := context.WithCancel(ctx)
	cluster, err := connect(outlast(ctx))
	if err != nil {
		cancel()
		return err
	}
	l.cluster, l.cancel = cluster, cancel
	return nil
}

func (l *kafkaLink) close() {
	if l.cluster != nil {
		l.cancel()
		l.cluster.Close()
		l.cluster = nil
	}
}

// outlast returns a context that ends repairGrace after ctx.
func outlast(ctx context.Context) context.Context {
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() { time.AfterFunc(repairGrace, cancel) })
	return lasting
}
