package inspect

import (
	"cmp"
	"regexp"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// templateOfOneColumn matches a template such as {aggregate_id}, {order_id|uuid} or {payload->$.orderId}.
var templateOfOneColumn = regexp.MustCompile(`^\{(\w+(?:->[^{}|]+)?)(?:\|[^{}]*)?\}$`)

// TraceRequest returns a request for s that names the columns from which the rules of the selected tables take an
// event's id and a record's key.
func (in *Inspector) TraceRequest(s outboxread.Selection) verify.TraceRequest {
	q := verify.TraceRequest{Selection: s}
	for _, rule := range in.cfg.Tables {
		name := router.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}
		selected := func(t outboxread.Table) bool {
			return s.Covers(t.Name) && name.Covers(router.TableName(t.Name), in.rows.FoldCase)
		}
		if slices.ContainsFunc(in.rows.Tables, selected) {
			addColumnsOfRule(&q, rule)
		}
	}
	return q
}

func addColumnsOfRule(q *verify.TraceRequest, rule config.Table) {
	// The column id is always searched first, so it is left out.
	add := func(columns *[]string, template string) {
		m := templateOfOneColumn.FindStringSubmatch(template)
		if m != nil && m[1] != "id" && !slices.Contains(*columns, m[1]) {
			*columns = append(*columns, m[1])
		}
	}
	renamed := func(column string) string { return "{" + cmp.Or(rule.Columns[column], column) + "}" }

	id, key := renamed("id"), renamed("aggregate_id")
	switch rule.Preset {
	case config.PresetDebezium:
		id, key = "{"+rule.Debezium.ID+"}", "{"+rule.Debezium.Key+"}"
	case config.PresetNone:
		key = ""
	}
	add(&q.KeyColumns, cmp.Or(rule.Key, key))
	add(&q.EventIDColumns, id)
	add(&q.EventIDColumns, renamed("idempotency_key"))
	for _, h := range rule.Headers {
		if h.Name == "id" || h.Name == "idempotency_key" {
			add(&q.EventIDColumns, h.Value)
		}
	}
}
