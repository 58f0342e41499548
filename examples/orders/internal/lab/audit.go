package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/saga"
)

// ErrUnbalanced reports that stock, money or shipments do not match the orders.
var ErrUnbalanced = errors.New("the books do not balance")

// The histories that an order's effects may form.
const (
	shipped   = "ReserveStock ChargePayment CreateShipment ConfirmOrder"
	receipted = "ReserveStock ChargePayment CreateShipment SendReceipt ConfirmOrder"
	packed    = "ReserveStock ChargePayment PackParcel CreateShipment ConfirmOrder"
	refused   = "CancelOrder"
	released  = "ReserveStock ReleaseStock CancelOrder"
	refunded  = "ReserveStock ChargePayment RefundPayment ReleaseStock CancelOrder"
	unpacked  = "ReserveStock ChargePayment PackParcel UnpackParcel RefundPayment ReleaseStock CancelOrder"
	recalled  = "ReserveStock ChargePayment CreateShipment CancelShipment RefundPayment ReleaseStock CancelOrder"
)

const histories = `(SELECT order_id, GROUP_CONCAT(effect ORDER BY created_at SEPARATOR ' ') history
	FROM effects GROUP BY order_id) histories`

// balanced waits for the system to settle, and then checks the databases against each other.
var balanced = all(settled, stockBalances, moneyBalances, historiesAreValid, rows(0, "dead_letters"))

func stockBalances(ctx context.Context, r *Run) error {
	stock, err := r.totals(ctx, `SELECT sku, available FROM shop_inventory.stock UNION ALL
		SELECT sku, quantity FROM new_orders JOIN order_items USING (order_id) WHERE status = 'CONFIRMED'`)
	if err != nil {
		return err
	}
	return sameTotals("stock left plus stock sold", stock, r.firstStock)
}

func moneyBalances(ctx context.Context, r *Run) error {
	due, dueErr := r.totals(ctx, "SELECT order_id, cents FROM new_orders WHERE status = 'CONFIRMED'")
	taken, takenErr := r.totals(ctx, "SELECT order_id, cents FROM charges WHERE state = 'CHARGED'")
	booked, bookedErr := r.totals(ctx, "SELECT order_id, cents FROM effects")
	return cmp.Or(dueErr, takenErr, bookedErr,
		sameTotals("cents at the provider", taken, due), sameTotals("cents in the ledger", booked, due),
		rows(0, "(SELECT 1 FROM charges GROUP BY order_id HAVING COUNT(*) > 1) charged_twice")(ctx, r))
}

func sameTotals(what string, got, want map[string]int64) error {
	for _, key := range slices.AppendSeq(slices.Sorted(maps.Keys(got)), maps.Keys(want)) {
		if err := expect(what+" for "+key, got[key], want[key]); err != nil {
			return fmt.Errorf("%w: %w", ErrUnbalanced, err)
		}
	}
	return nil
}

func historiesAreValid(ctx context.Context, r *Run) error {
	valid := map[shop.Status][]string{
		shop.Confirmed: {shipped, receipted, packed}, shop.Cancelled: {refused, released, refunded, unpacked, recalled},
	}
	var id, history string
	var status shop.Status
	var invalid error
	query := "SELECT order_id, status, COALESCE(history, '') FROM new_orders LEFT JOIN " + histories + " USING (order_id)"
	err := r.each(ctx, r.expand(query), func() {
		if !slices.Contains(valid[status], history) {
			invalid = fmt.Errorf("%w: order %s is %s after %q", ErrUnbalanced, id, status, history)
		}
	}, &id, &status, &history)
	return cmp.Or(err, invalid)
}

// ordersWith checks how many orders have a history.
func ordersWith(want int, history string) action {
	return rows(want, histories+" WHERE history = '"+history+"'")
}

// endsAs checks that the books balance, and that the run has one order with this history.
func endsAs(history string) action {
	return all(balanced, rows(1, "new_orders"), ordersWith(1, history))
}

func sagaIs(state saga.State) action {
	return rows(1, "new_orders JOIN saga_instances ON correlation_id = order_id WHERE state = '"+string(state)+"'")
}

// delivered checks that n events were written and processed, and that Kafka holds them and some more copies. Error
// reports do not count.
func delivered(n, copies int) action {
	return besideErrorReports(func(reports int) action {
		return all(rows(n+reports, "events"), rows(n+reports, "processed"), records(n+copies))
	})
}

// besideErrorReports builds a check from the number of errors that participants have reported, which depends on timing.
func besideErrorReports(check func(reports int) action) action {
	query := "SELECT " + perService(`(SELECT COUNT(*) FROM $(shop_$service.outbox_events)
		AND event_type = '`+saga.ReplyType+`' AND payload->'$.failed_action' IS NOT NULL)`, " + ")
	return func(ctx context.Context, r *Run) error {
		var reports int
		if err := r.scan(ctx, query, &reports); err != nil {
			return err
		}
		return check(reports)(ctx, r)
	}
}
