package check

import (
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/checks"
)

// area is a heading of the report of check, and the part that its checks are about.
type area struct {
	title string
	part  checks.Part
}

var (
	areaRelay      = area{"relay", checks.Relay}
	areaSource     = area{"source", checks.Source}
	areaRules      = area{"rules", checks.Other}
	areaKafka      = area{"kafka", checks.Kafka}
	areaRegistry   = area{"schema registry", checks.Registry}
	areaCheckpoint = area{"checkpoint", checks.Checkpoint}
	areaMarking    = area{"after_publish", checks.Marking}
	areaBacklog    = area{"backlog metrics", checks.Other}
	areaAudit      = area{"audit", checks.Other}
)

// item places a result in the area. CompleteItems writes its remedy.
func (a area) item(r checks.Result) preflight.Item {
	id := checks.ID{Part: a.part, Name: r.Reason, Subject: r.Subject}
	item := preflight.Item{
		ID: id, Area: a.title, Name: id.Label(), State: preflight.State(r.State), Detail: r.What, Steps: r.Steps,
	}
	if r.Tolerated {
		item.Effect = preflight.Tolerated
	}
	return item
}

func (a area) items(results []checks.Result) (items []preflight.Item) {
	for _, r := range results {
		items = append(items, a.item(r))
	}
	return items
}

// unreachable returns the item for a failure to reach the primary.
func (a area) unreachable(name string, err error) preflight.Item {
	item := a.item(checks.New(checks.Failed, name, "", err.Error()))
	item.Effect = loginEffect(err)
	return item
}

// ComparesTable reports whether an item comes from comparing the rules with the source's tables.
func ComparesTable(i preflight.Item) bool {
	return i.ID.Is(checks.Source, checks.Table) || i.ID.Is(checks.Source, checks.Tables)
}

// loginEffect classifies a failure to reach the primary.
func loginEffect(err error) preflight.Effect {
	if mysqlconn.LoginRefused(err) {
		return preflight.Blocks
	}
	return preflight.Outage
}
