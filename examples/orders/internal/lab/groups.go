package lab

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/examples/orders/internal/shop"
)

var consumerGroups = []Scenario{
	{"rebalance", "A consumer group rebalances", []Step{
		step("A second instance of shipping joins while parcel scans arrive. Each instance gets four partitions.",
			restart(secondShipping), eventually(writeScans(shop.Inventory, 5), assigned(shop.Shipping, 4, 4))),
		step("Both apply scans.",
			markMetrics, writeScans(shop.Inventory, 50),
			counted(shop.Shipping, applied, 1), counted(secondShipping, applied, 1)),
		step("The second leaves, and the first continues from its offsets. Each scan was applied once.",
			writeScans(shop.Inventory, 50), stop(secondShipping),
			eventually(writeScans(shop.Inventory, 5), assigned(shop.Shipping, 8)),
			drained, withEvents(scansApplied)),
	}},
	{"second-group", "A new group reads from offset 0", []Step{
		step("An order is confirmed. Payment has committed all its offsets.", place(good), completes, reported("")),
		step("A report reads payment's topic in a new group, from offset 0. It counts each event since the shop began.",
			restart(shop.Reports), reportIsComplete, reported("ChargePayment")),
		step("Payment's offsets have not moved back, and nobody was charged again.", lag(0), completes, rows(1, "charges")),
	}},
	{"retry-topic", "An event waits in a retry topic", []Step{
		step("A report follows payment's topic.", restart(shop.Reports), reportIsComplete),
		step("A bug sends a charge to the retry topic for an hour. The offset moves on, and the refund overtakes it.",
			inject(shop.Reports, shop.BrokenReport), place(badAddress), endsAs(refunded),
			eventually(reportLag(shop.Payment.Topic(), 0), reportLag(shop.RetryTopic, 1)), reported("RefundPayment")),
		step("The fix is deployed with a delay of one second. The charge is counted once, after the refund.",
			restart(shop.Reports), reportIsComplete, reported("RefundPayment ChargePayment"), delivered(12, 0)),
	}},
}

// GroupTrace is the progress of a consumer group in one topic, since the system started.
type GroupTrace struct {
	Name      string `json:"name"`
	Topic     string `json:"topic"`
	Members   []int  `json:"members"`   // how many partitions each has; empty during a rebalance
	Committed int64  `json:"committed"` // the sum over all partitions
	End       int64  `json:"end"`       // likewise
}

func (s *System) group(name, topic string) (GroupTrace, error) {
	g := GroupTrace{Name: name, Topic: topic}
	conn, err := s.dial()
	if err != nil {
		return g, err
	}
	defer conn.Close()
	err = eachOffset(conn, name, topic, func(_ int32, end, committed int64) {
		g.End += end
		g.Committed += committed
	})
	if err != nil {
		return g, err
	}
	response, err := conn.DescribeGroups(&sarama.DescribeGroupsRequest{Version: 4, Groups: []string{name}})
	if err != nil || len(response.Groups) == 0 {
		return g, cmp.Or(err, sarama.ErrIncompleteResponse)
	}
	for _, member := range response.Groups[0].Members {
		assignment, err := member.GetMemberAssignment()
		if err != nil {
			return g, err
		}
		if assignment != nil {
			g.Members = append(g.Members, len(assignment.Topics[topic]))
		}
	}
	return g, nil
}

// traceGroups leaves out the groups that cannot be read.
func (r *Run) traceGroups() (groups []GroupTrace) {
	add := func(name, topic string) {
		if g, err := r.group(name, topic); err == nil {
			groups = append(groups, g)
		}
	}
	for _, role := range shop.Services {
		add(string(role), role.Topic())
	}
	if r.process(shop.Reports) != nil {
		add(r.report(), shop.Payment.Topic())
		add(r.report(), shop.RetryTopic)
	}
	return groups
}

// assigned checks how many partitions each instance of a service has.
func assigned(role shop.Role, want ...int) action {
	return func(_ context.Context, r *Run) error {
		g, err := r.group(string(role), role.Topic())
		return cmp.Or(err, expect("partitions of each member", fmt.Sprint(g.Members), fmt.Sprint(want)))
	}
}

// report returns the consumer group of the run's report. It is new, so it reads from the start.
func (r *Run) report() string { return "report-" + strings.ToLower(r.key[:6]) }

func reportLag(topic string, want int64) action {
	return func(_ context.Context, r *Run) error {
		g, err := r.group(r.report(), topic)
		return cmp.Or(err, expect("the report's lag in "+topic, g.End-g.Committed, want))
	}
}

// reportIsComplete waits for the report's offsets. It must then have a line for each event that payment ever processed.
var reportIsComplete = all(
	eventually(reportLag(shop.Payment.Topic(), 0), reportLag(shop.RetryTopic, 0)),
	func(ctx context.Context, r *Run) error {
		var lines, events int
		err := r.db.QueryRowContext(ctx, `SELECT COUNT(*),
			(SELECT COUNT(*) FROM shop_payment.inbox_events WHERE consumer = 'payment')
			FROM shop_reports.report_lines WHERE report = ?`, r.report()).Scan(&lines, &events)
		return cmp.Or(err, expect("lines of the report", lines, events))
	})

// reported checks the report's lines for the run's orders, in the order of their arrival.
func reported(want string) action {
	return func(ctx context.Context, r *Run) error {
		var got string
		err := r.scan(ctx, `SELECT COALESCE(GROUP_CONCAT(event_type ORDER BY l.id SEPARATOR ' '), '')
			FROM shop_reports.report_lines l JOIN new_orders USING (order_id)`, &got)
		return cmp.Or(err, expect("the report", got, want))
	}
}
