package lab

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/internal/support/backoff"
)

var (
	plain     = shop.Release{}
	packing   = shop.Release{PackingStep: true}
	noPacking = shop.Release{NoPacking: true}

	firstName       = shop.Release{OneName: true}
	bothNames       = shop.Release{SagaName: shop.Renamed, PackingStep: true}
	secondName      = shop.Release{SagaName: shop.Renamed, PackingStep: true, OneName: true}
	secondNamePlain = shop.Release{SagaName: shop.Renamed, OneName: true}
)

const (
	newSagas     = "new_orders JOIN saga_instances i ON correlation_id = order_id"
	currentSteps = newSagas + " JOIN saga_steps s USING (saga, correlation_id) WHERE step = current_step"
	timedOut     = "new_orders WHERE reason = 'PackParcel timed out'"
)

// Each rollout runs an old and a new instance side by side, while orders of every kind arrive.
var deployments = []Scenario{
	{"add-step", "A step is added, participant first", []Step{
		step("Neither the order service nor inventory knows the step PackParcel.", deploy(shop.Inventory, noPacking)),
		step("Inventory gets the operation, and then the order service the step. No order is lost to the change.",
			underLoad(rollOut(shop.Inventory, plain), rollOut(shop.Orders, packing)),
			balanced, rows(0, timedOut), someWith(shipped), someWith(packed), someWith(unpacked)),
	}},
	{"add-step-early", "A step is added, orchestrator first", []Step{
		step("Neither the order service nor inventory knows the step PackParcel.", deploy(shop.Inventory, noPacking)),
		step("The order service gets the step too early. Its sagas show inventory's error, time out, and are refunded.",
			underLoad(rollOut(shop.Orders, packing),
				eventually(some(currentSteps+" AND last_error LIKE 'PackParcel failed: %has no function%'"))),
			balanced, some(timedOut), rows(0, "effects WHERE effect = 'PackParcel'")),
		step("Inventory gets the operation, and orders are confirmed again. No dead letter is left.",
			underLoad(rollOut(shop.Inventory, plain)), balanced, someWith(packed)),
	}},
	{"remove-step", "A step is removed, orchestrator first", []Step{
		step("Sagas have the step PackParcel.", deploy(shop.Orders, packing)),
		step("The order service drops the step. Once no saga has it, inventory drops the operation.",
			underLoad(rollOut(shop.Orders, plain), noSagaPacks, rollOut(shop.Inventory, noPacking)),
			balanced, rows(0, timedOut), someWith(packed), someWith(shipped)),
	}},
	{"remove-step-early", "A step is removed, participant first", []Step{
		step("Shipping is stopped. An order for a bad address is packed, and waits.",
			deploy(shop.Orders, packing), kill(shop.Shipping), place(badAddress),
			eventually(ordersWith(1, "ReserveStock ChargePayment PackParcel"))),
		step("Inventory drops the operation too early. The order cannot be unpacked, and its saga says so.",
			deploy(shop.Inventory, noPacking), restart(shop.Shipping), alert(shop.Orders, "OrdersCompensationFailed", true),
			rows(1, currentSteps+" AND last_error LIKE 'PackParcel may have run%'")),
		step("The operation is deployed again, and the saga continues by itself.",
			deploy(shop.Inventory, plain), endsAs(unpacked)),
		step("The same under load. Orders that were not yet packed are refunded, and the others wait for the operation.",
			underLoad(rollOut(shop.Inventory, noPacking), eventually(some(timedOut)), rollOut(shop.Orders, plain),
				rollOut(shop.Inventory, plain)),
			balanced, alert(shop.Orders, "OrdersCompensationFailed", false)),
	}},
	{"rename-saga", "A saga is renamed, participant first", []Step{
		step("The order service knows one name. The renamed saga will have the step PackParcel.",
			deploy(shop.Orders, firstName), deploy(shop.Inventory, noPacking)),
		step("Inventory goes first. Then new instances start the renamed saga, and old ones pass its replies on.",
			underLoad(rollOut(shop.Inventory, plain), rollOut(shop.Orders, bothNames),
				eventually(rows(0, "saga_instances WHERE saga = 'orchestrated' AND deadline IS NOT NULL")),
				rollOut(shop.Orders, secondName)),
			balanced, rows(0, timedOut), someWith(shipped), someWith(packed), rows(0, storedReplies)),
	}},
	{"rename-saga-early", "A saga is renamed, orchestrator first", []Step{
		step("Shipping is stopped, and a saga waits for it.",
			deploy(shop.Orders, firstName), kill(shop.Shipping), place(good), eventually(records(6), lag(1))),
		step("The saga is renamed, and its old name dropped at once. A minute after the reply, OrdersSagaOrphaned fires.",
			deploy(shop.Orders, secondNamePlain), restart(shop.Shipping), eventually(rows(1, storedReplies)),
			ageStoredReplies, alert(shop.Orders, "OrdersSagaOrphaned", true)),
		step("The old name is deployed again. Its orchestrator takes the stored reply, and the order is confirmed.",
			deploy(shop.Orders, firstName), completes, alert(shop.Orders, "OrdersSagaOrphaned", false)),
		step("Under load, both names run until the old sagas have ended. Inventory follows with the new step's operation.",
			deploy(shop.Inventory, noPacking),
			underLoad(rollOut(shop.Orders, bothNames), rollOut(shop.Inventory, plain)),
			balanced, someWith(packed), rows(0, storedReplies)),
	}},
}

const storedReplies = "shop_order.saga_barriers WHERE correlation_id = ''"

var (
	noSagaPacks = eventually(rows(0, `saga_instances JOIN saga_steps USING (saga, correlation_id)
		WHERE deadline IS NOT NULL AND action = 'PackParcel'`))

	ageStoredReplies = all(
		execute(`UPDATE shop_order.saga_instances SET updated_at = updated_at - INTERVAL 1 MINUTE
			WHERE deadline IS NOT NULL`),
		execute("UPDATE shop_order.saga_barriers SET updated_at = updated_at - INTERVAL 1 MINUTE"))
)

// some checks that a FROM clause has a row.
func some(from string) action { return rows(1, "(SELECT 1 FROM "+from+" LIMIT 1) found") }

func someWith(history string) action { return some(histories + " WHERE history = '" + history + "'") }

// deploy replaces an instance.
func deploy(role shop.Role, release shop.Release) action {
	return func(ctx context.Context, r *Run) error {
		r.releases[role] = release
		return restart(role)(ctx, r)
	}
}

// rollOut starts a second instance of a service with the new release. Once orders have passed through both, it replaces
// the first instance and stops the second.
func rollOut(role shop.Role, release shop.Release) action {
	return all(moreOrders, deploy(second(role), release), eventually(assigned(role, 4, 4)),
		moreOrders, counted(second(role), applied, 1),
		deploy(role, release), stop(second(role)), eventually(assigned(role, 8)), moreOrders)
}

// moreOrders waits until 50 more orders have ended.
func moreOrders(ctx context.Context, r *Run) error {
	var finished int
	if err := r.scan(ctx, "SELECT COUNT(finished_at) FROM new_orders", &finished); err != nil {
		return err
	}
	return r.awaitFinished(ctx, &finished, finished+50)
}

// underLoad places random orders while the actions run, and then waits until all orders have ended.
func underLoad(actions ...action) action {
	const inFlight, pause = 40, 30 * time.Millisecond
	return func(ctx context.Context, r *Run) error {
		group, ctx := errgroup.WithContext(ctx)
		acting, done := context.WithCancel(ctx)
		defer done()
		group.Go(func() error {
			defer done()
			return all(actions...)(ctx, r)
		})
		group.Go(func() error {
			random := mathrand.New(mathrand.NewPCG(1, 0))
			for backoff.Sleep(acting, pause) == nil {
				var pending int
				err := r.scan(ctx, "SELECT COUNT(*) FROM new_orders WHERE finished_at IS NULL", &pending)
				if err = cmp.Or(err, hurry(ctx, r)); err == nil && pending < inFlight {
					place, _ := randomOrder(random, true, rand.Text())
					err = place(ctx, r)
				}
				if err != nil {
					return err
				}
			}
			return eventually(hurry, rows(0, "order_queue"), rows(0, "new_orders WHERE finished_at IS NULL"))(ctx, r)
		})
		return group.Wait()
	}
}

// hurry ends the hour that a saga waits for PackParcel, a second after inventory has reported an error. Other
// deadlines stay, so a lost reply would leave its saga unfinished.
func hurry(ctx context.Context, r *Run) error {
	const waiting = "current_step = 2 AND i.state = 'RUNNING' AND i.updated_at < UTC_TIMESTAMP(6) - INTERVAL 1 SECOND"
	var name, id string
	var statements []string
	err := r.each(ctx, `SELECT saga, correlation_id FROM saga_instances i JOIN saga_steps USING (saga, correlation_id)
		WHERE action = 'PackParcel' AND last_error <> '' AND `+waiting, func() {
		statements = append(statements, fmt.Sprintf(`UPDATE shop_order.saga_instances i FORCE INDEX (PRIMARY)
			SET deadline = UTC_TIMESTAMP(6) WHERE saga = X'%x' AND correlation_id = X'%x' AND %s`, name, id, waiting))
	}, &name, &id)
	for _, statement := range statements {
		_, failed := r.db.ExecContext(ctx, statement)
		err = errors.Join(err, failed)
	}
	return err
}

// Beside returns steps that run another build of the shop beside this one, as the second instance of every service.
func Beside(binary string) []Step {
	var join []action
	for _, role := range shop.Services {
		join = append(join, restart(second(role)), eventually(assigned(role, 4, 4)))
	}
	useBinary := func(_ context.Context, r *Run) error {
		r.secondBinary = binary
		return nil
	}
	return []Step{
		step("The other build joins each consumer group, and gets half of the partitions.", useBinary, all(join...)),
		step("Orders arrive. The provider fails for a while, so payment reports errors to both kinds of orchestrator.",
			underLoad(moreOrders, kill(shop.Provider), eventually(errorsReported(4)), restart(shop.Provider),
				moreOrders, moreOrders),
			balanced, someWith(shipped), someWith(refunded),
			counted(second(shop.Orders), applied, 1), counted(second(shop.Payment), applied, 1)),
	}
}

func errorsReported(least int) action {
	return besideErrorReports(func(reports int) action {
		return func(context.Context, *Run) error { return expect("error reports", min(reports, least), least) }
	})
}
