package audit

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
)

// This file makes a pass wait until the relay has published its rows. A row that is still on its way to Kafka would
// otherwise look missing.

// awaitRelay waits until the relay has published or skipped the rows of the pass. A pass that is catching up waits only
// up to its earlier target.
func (p *pass) awaitRelay(ctx context.Context) error {
	if p.isCatchingUp {
		return p.awaitRelayAtTarget(ctx)
	}
	return p.awaitRelayCaughtUp(ctx)
}

// awaitRelayCaughtUp waits until the relay has published or skipped every row that was read, including rows that were
// committed after the target. To include their transactions, it reads p.executed again. It sleeps first, because MySQL
// makes a row visible a moment before it lists the transaction as executed.
func (p *pass) awaitRelayCaughtUp(ctx context.Context) (err error) {
	if p.position != nil {
		if err := backoff.Sleep(ctx, outboxread.CommitDelay); err != nil {
			return err
		}
		if p.executed, err = p.reader.Executed(ctx); err != nil {
			return err
		}
	}
	return p.awaitRelayAtTarget(ctx)
}

// awaitRelayAtTarget waits until the relay's stored checkpoint contains the unaudited transactions of p.executed. In
// poll mode, it waits until the relay has published the rows that were due at p.began.
func (p *pass) awaitRelayAtTarget(ctx context.Context) error {
	// Without a previous position, the pass reads no INSERTs, and waits only for the transactions after its own position.
	// The transactions that the relay reads again for a renamed table count as unaudited even if the previous position
	// includes them.
	var unaudited *gtid.Set
	if p.position != nil {
		unaudited = gtid.Minus(p.executed, cmp.Or(p.previous.Position, p.position))
		if p.previous.CatchUp != nil {
			unaudited.AddSet(gtid.Intersect(p.previous.CatchUp, p.executed))
		}
	}

	p.setWaiting("the relay to publish the rows")
	defer p.setWaiting("")

	// waitUntil polls, and fails only if ctx ends. During a long wait, check that the transactions still exist.
	var lost error
	asked := time.Now()
	err := waitUntil(ctx, func() bool {
		if unaudited != nil && time.Since(asked) > maxRetryDelay {
			lost, asked = p.checkServerHasTransactions(ctx, unaudited), time.Now()
		}
		return lost != nil || p.relay.Done(unaudited, p.began)
	})
	return cmp.Or(err, lost)
}

// checkServerHasTransactions returns an error if the server definitely does not have all the given transactions. A
// failover can lose transactions, and the pass would then wait for the relay forever. If the server cannot be asked,
// the result is nil.
func (p *pass) checkServerHasTransactions(ctx context.Context, transactions *gtid.Set) error {
	ctx, cancel := context.WithCancel(ctx) // cancel closes the connection
	defer cancel()

	rows, err := p.opts.OpenRows(ctx, nil)
	if err != nil {
		return nil
	}
	if executed, err := rows.Executed(ctx); err != nil || executed.ContainsSet(transactions) {
		return nil
	}
	return fmt.Errorf("the server at %s lacks transactions that the audit has seen", rows.Login.At())
}
