package lab

import (
	"context"

	"outbox-relay/examples/orders/internal/shop"
)

const (
	markedOutbox = "shop_payment.outbox_events"
	polledOutbox = "shop_shipping.outbox_events"

	// A trigger records each claim, so that the checks need not trust the relay or the worker.
	claimsTable = `CREATE TABLE shop_shipping.claims (
		id BIGINT AUTO_INCREMENT PRIMARY KEY, row_id BIGINT UNSIGNED NOT NULL, owner VARCHAR(16) NOT NULL, KEY (row_id))`
	claimsTrigger = `CREATE TRIGGER shop_shipping.record_claim AFTER UPDATE ON ` + polledOutbox + ` FOR EACH ROW
		INSERT INTO claims (row_id, owner) SELECT NEW.id, SUBSTRING_INDEX(NEW.locked_by, '-', 1)
		WHERE NEW.locked_by <> COALESCE(OLD.locked_by, '')`
	claimedTwice = "(SELECT 1 FROM claims GROUP BY row_id HAVING COUNT(*) > 1) claimed_twice"
)

var lifecycles = []Scenario{
	{"row-life", "The life of a row", []Step{
		step("Payment charges a card while the relay is stopped. Its reply is a PENDING row.",
			kill(shop.Payment), place(good), eventually(records(4), lag(1)), stopRelay, restart(shop.Payment),
			eventually(inStatus(1, markedOutbox, "PENDING"), lag(0)), records(4)),
		step("The relay publishes the reply. Once Kafka has it, the row becomes PUBLISHED.",
			restart(relay), completes, eventually(inStatus(1, markedOutbox, "PUBLISHED"))),
		step("Its time is moved back by eight days, and retention deletes it. Kafka and the inbox keep the event.",
			execute("UPDATE "+markedOutbox+" SET published_at = published_at - INTERVAL 8 DAY"),
			restart(relay), // or the next pass could be a minute away
			eventually(rows(0, "$("+markedOutbox+")")), rows(7, "events"), rows(8, "processed"), records(8), lag(0)),
	}},
	{"second-worker", "A worker polls beside the relay", []Step{
		step("A hand-written worker polls shipping's outbox too. Parcel scans arrive until each has claimed some.",
			restart(shop.Worker), shareScans),
		step("No row was claimed twice. Each scan has one record and one effect.",
			drained, eventually(withEvents(scansPublished)), rows(0, claimedTwice),
			withEvents(func(n int) action { return rows(n, "claims") })),
	}},
	{"dead-worker", "A polling worker dies with its rows", []Step{
		step("The polling relay is stopped, and shipping writes 15 scans. A worker claims 10 and is killed.",
			stop(poller), writeScans(shop.Shipping, 15), startDoomedWorker, died(shop.Worker),
			inStatus(shop.WorkerBatch, polledOutbox, "PROCESSING"), records(0)),
		step("The relay publishes the other 5, and leaves the leased rows alone.",
			restart(poller), eventually(inStatus(5, polledOutbox, "PUBLISHED"), lag(0)), records(5), rows(0, claimedTwice)),
		step("The leases are made to end. The relay claims those rows, and each scan is applied once.",
			endLeases, drained, eventually(scansPublished(15)), rows(shop.WorkerBatch, claimedTwice)),
	}},
}

var endLeases = execute("UPDATE " + polledOutbox + " SET locked_until = NOW(6) WHERE locked_by LIKE 'worker-%'")

// startDoomedWorker does not wait for a health check, because the worker dies at its first claim.
func startDoomedWorker(_ context.Context, r *Run) error {
	return r.spawnService(shop.Worker, shop.AfterLease)
}

func execute(statement string) action {
	return func(ctx context.Context, r *Run) error { return r.mysql.Exec(ctx, statement) }
}

// inStatus checks how many of the run's rows in an outbox have a status.
func inStatus(want int, table, status string) action {
	return rows(want, "$("+table+") AND status = '"+status+"'")
}

var shareScans = eventually(writeScans(shop.Shipping, 25), rows(2, "(SELECT DISTINCT owner FROM claims) owners"))

// scansApplied checks that each of n scans has one record and one effect, and that their offsets are committed.
func scansApplied(n int) action { return all(delivered(n, 0), rows(n, "effects"), lag(0)) }

func scansPublished(n int) action {
	return all(inStatus(n, polledOutbox, "PUBLISHED"), scansApplied(n))
}

// withEvents builds a check from the number of the run's outbox rows.
func withEvents(check func(n int) action) action {
	return func(ctx context.Context, r *Run) error {
		var n int
		if err := r.scan(ctx, "SELECT COUNT(*) FROM events", &n); err != nil {
			return err
		}
		return check(n)(ctx, r)
	}
}
