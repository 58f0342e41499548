package lab

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/outbox"
)

// inject restarts a process with a fault.
func inject(role shop.Role, fault shop.Fault) action {
	return func(ctx context.Context, r *Run) error {
		delete(r.firstMetrics, role) // its counters start again at 0
		return r.start(ctx, role, fault)
	}
}

func restart(role shop.Role) action { return inject(role, "") }

func kill(role shop.Role) action {
	return func(_ context.Context, r *Run) error { return r.kill(role) }
}

func stop(role shop.Role) action {
	return func(_ context.Context, r *Run) error {
		r.process(role).end(syscall.SIGTERM)
		return nil
	}
}

var stopRelay = stop(relay)

// died waits until a process has killed itself.
func died(role shop.Role) action {
	return eventually(func(_ context.Context, r *Run) error {
		p := r.process(role)
		if p.running() {
			return fmt.Errorf("%s is still running", role)
		}
		return expect("the end of "+string(role), p.Cmd.ProcessState.String(), "signal: killed")
	})
}

const lockStock = "SELECT 1 FROM shop_inventory.stock WHERE sku = ? FOR UPDATE"

// stocktake locks the lamps, performs the actions, locks the products in next, and rolls back.
func stocktake(next []string, actions ...action) action {
	return func(ctx context.Context, r *Run) error {
		tx, err := r.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		// InnoDB ends a deadlock by rolling back the transaction that has written less. That must not be this one.
		_, err = tx.ExecContext(ctx, `INSERT INTO shop_inventory.ledger (order_id, effect, cents) VALUES `+
			strings.Repeat(",('', 'CountShelf', 0)", 100)[1:])
		if err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, lockStock, "lamp"); err != nil {
			return err
		}
		if err := all(actions...)(ctx, r); err != nil {
			return err
		}
		for _, sku := range next {
			if _, err := tx.ExecContext(ctx, lockStock, sku); err != nil {
				return err
			}
		}
		return nil
	}
}

// blocked waits until n transactions are waiting for a row of one of inventory's tables.
func blocked(n int, table string) action {
	return eventually(rows(n, `performance_schema.data_locks
		WHERE lock_status = 'WAITING' AND object_schema = 'shop_inventory' AND object_name = '`+table+"'"))
}

func (r *Run) preparedBranches(ctx context.Context) ([]string, error) {
	var xids []string
	var split int
	var data []byte
	err := r.each(ctx, "XA RECOVER", func() {
		xids = append(xids, fmt.Sprintf("X'%x', X'%x'", data[:split], data[split:]))
	}, new(int), &split, new(int), &data)
	return xids, err
}

func prepared(want int) action {
	return func(ctx context.Context, r *Run) error {
		xids, err := r.preparedBranches(ctx)
		return cmp.Or(err, expect("prepared XA branches", len(xids), want))
	}
}

func rollBackPrepared(ctx context.Context, r *Run) error {
	xids, err := r.preparedBranches(ctx)
	for _, xid := range xids {
		err = errors.Join(err, r.mysql.Exec(ctx, "XA ROLLBACK "+xid))
	}
	return err
}

func deleteFailedCommands(ctx context.Context, r *Run) error {
	return r.mysql.Exec(ctx, "DELETE FROM shop_order.order_queue WHERE status = 'FAILED'")
}

// parcels is how many parcels are scanned in turn.
const parcels = 1000

// writeScans commits n parcel scans to a service's outbox, in one transaction.
func writeScans(from shop.Role, n int) action {
	writer := outbox.Writer{Source: string(from), Table: from.Database() + ".outbox_events"}
	return func(ctx context.Context, r *Run) error {
		batch := make([]outbox.Event, n)
		for i := range batch {
			parcel := fmt.Sprintf("parcel-%d", r.scans%parcels)
			batch[i] = outbox.Event{
				AggregateType: string(shop.Shipping), AggregateID: parcel, Type: "ParcelScanned",
				Payload: map[string]string{"id": parcel}, IdempotencyKey: fmt.Sprintf("%s-%08d", r.key, r.scans),
			}
			r.scans++
		}
		return outbox.Runner{}.Run(ctx, r.db, func(tx *sql.Tx) error { return writer.Insert(ctx, tx, batch...) })
	}
}

func writeBacklog(ctx context.Context, r *Run) error {
	for r.scans < r.Backlog {
		if err := writeScans(shop.Inventory, min(parcels, r.Backlog-r.scans))(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// withBacklog builds a check from the size of the backlog.
func withBacklog(check func(n int) action) action {
	return func(ctx context.Context, r *Run) error { return check(r.Backlog)(ctx, r) }
}
