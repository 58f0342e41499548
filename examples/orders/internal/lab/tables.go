package lab

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"outbox-relay/examples/orders/internal/shop"
)

// perService repeats a template with each service's name in place of $service.
func perService(template, separator string) string {
	var parts []string
	for _, role := range shop.Services {
		parts = append(parts, strings.ReplaceAll(template, "$service", string(role)))
	}
	return strings.Join(parts, separator)
}

const union = " UNION ALL "

// views defines the rows of one run across all databases. Each $(table) stands for the run's rows of that table.
var views = `WITH
	new_orders AS (SELECT * FROM $(shop_order.orders)),
	charges AS (SELECT * FROM $(shop_provider.charges)),
	claims AS (SELECT * FROM $(shop_shipping.claims)),
	effects AS (` + perService("SELECT * FROM $(shop_$service.ledger)", union) + `),
	dead_letters AS (` + perService("SELECT id FROM shop_$service.inbox_dead_letters", union) + `),
	events AS (` + perService("SELECT id FROM $(shop_$service.outbox_events)", union) + `),
	processed AS (` + perService(
	"SELECT 1 FROM shop_$service.inbox_events WHERE consumer = '$service' AND processed_at > $began", union) + `) `

// inInbox is a condition on a row of $service's outbox.
var inInbox = strings.ReplaceAll("CASE aggregate_type "+perService(`WHEN '$service' THEN EXISTS (SELECT 1
	FROM shop_$service.inbox_events WHERE consumer = '$service' AND source = '$source' AND event_id = idempotency_key)`,
	" ")+" END", "$source", "$service")

var newRows = regexp.MustCompile(`\$\(([\w.]+)\)`)

func (r *Run) expand(query string) string {
	query = strings.ReplaceAll(views+query, "$began", "'"+r.began+"'")
	return newRows.ReplaceAllStringFunc(query, func(match string) string {
		table := strings.Trim(match, "$()")
		return fmt.Sprintf("%s WHERE id > %d", table, r.lastIDs[table])
	})
}

func markTables(ctx context.Context, r *Run) (err error) {
	for _, match := range newRows.FindAllStringSubmatch(views, -1) {
		var last int64
		if err := r.db.QueryRowContext(ctx, "SELECT COALESCE(MAX(id), 0) FROM "+match[1]).Scan(&last); err != nil {
			return err
		}
		r.lastIDs[match[1]] = last
	}
	if err := r.db.QueryRowContext(ctx, "SELECT CAST(UTC_TIMESTAMP(6) AS CHAR)").Scan(&r.began); err != nil {
		return err
	}
	r.firstStock, err = r.totals(ctx, "SELECT sku, available FROM shop_inventory.stock")
	return err
}

// scan reads one row of a query that may use the views.
func (r *Run) scan(ctx context.Context, query string, into ...any) error {
	return r.db.QueryRowContext(ctx, r.expand(query)).Scan(into...)
}

// each scans every row of a plain statement into the same variables, and calls visit after each.
func (r *Run) each(ctx context.Context, statement string, visit func(), into ...any) error {
	result, err := r.db.QueryContext(ctx, statement)
	if err != nil {
		return err
	}
	defer result.Close()
	for result.Next() {
		if err := result.Scan(into...); err != nil {
			return err
		}
		visit()
	}
	return result.Err()
}

// totals reads rows of a name and a number.
func (r *Run) totals(ctx context.Context, query string) (map[string]int64, error) {
	var name string
	var n int64
	totals := map[string]int64{}
	return totals, r.each(ctx, r.expand(query), func() { totals[name] += n }, &name, &n)
}

// rows checks the number of rows in a FROM clause.
func rows(want int, from string) action {
	return func(ctx context.Context, r *Run) error {
		var got int
		if err := r.scan(ctx, "SELECT COUNT(*) FROM "+from, &got); err != nil {
			return err
		}
		return expect("rows in "+from, got, want)
	}
}

func expect[T comparable](what string, got, want T) error {
	if got != want {
		return fmt.Errorf("%s: got %v, want %v", what, got, want)
	}
	return nil
}

// replaced is a condition on a row of an outbox: it is a command, and its saga has sent a later one. The inbox keeps no
// dead letter for each of those.
const replaced = `IF(payload->'$.reply_to' IS NULL, FALSE, (id, aggregate_id) NOT IN
	(SELECT MAX(id), aggregate_id FROM $(shop_order.outbox_events) GROUP BY aggregate_id))`

func eventsHandled(ctx context.Context, r *Run) error {
	var waiting int
	unprocessed := perService(
		"(SELECT COUNT(*) FROM $(shop_$service.outbox_events) AND NOT "+inInbox+" AND NOT "+replaced+")", " + ")
	if err := r.scan(ctx, "SELECT "+unprocessed+" - (SELECT COUNT(*) FROM dead_letters)", &waiting); err != nil {
		return err
	}
	return expect("events on their way", max(waiting, 0), 0)
}
