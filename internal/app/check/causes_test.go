package check

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
)

func TestTheCheckpointFailsOnlyForACauseOfItsOwn(t *testing.T) {
	item := func(a area, name string, state checks.State) preflight.Item {
		return a.item(checks.New(state, name, "", ""))
	}
	refused, accepted := item(areaSource, checks.Login, checks.Failed), item(areaSource, checks.Login, checks.OK)
	down := item(areaKafka, checks.Topics, checks.Unknown)
	inMySQL, inKafka := config.Checkpoint{Store: config.StoreMySQL}, config.Checkpoint{Store: config.StoreKafka}
	elsewhere := config.Checkpoint{Store: config.StoreMySQL, Addresses: []string{"db2:3306"}}

	for name, c := range map[string]struct {
		store  config.Checkpoint
		others []preflight.Item
		want   preflight.State
	}{
		"on the source":     {inMySQL, []preflight.Item{refused}, preflight.Unknown},
		"one login works":   {inMySQL, []preflight.Item{refused, accepted, down}, preflight.Failed},
		"on another server": {elsewhere, []preflight.Item{refused}, preflight.Failed},
		"in a file":         {config.Default().Checkpoint, []preflight.Item{refused, down}, preflight.Failed},
		"Kafka is down":     {inKafka, []preflight.Item{down}, preflight.Unknown},
		"Kafka is up":       {inKafka, []preflight.Item{refused}, preflight.Failed},
	} {
		items := append([]preflight.Item{item(areaCheckpoint, checks.Position, checks.Failed)}, c.others...)
		failOnce(items, &config.Config{Checkpoint: c.store})
		if items[0].State != c.want || items[1].State != c.others[0].State {
			t.Errorf("%s: %+v", name, items)
		}
	}
}

func TestAnUnreadableTableFailsOnce(t *testing.T) {
	failed := func(a area, name, table, remedy string) preflight.Item {
		item := a.item(checks.New(checks.Failed, name, table, ""))
		item.Remedy = remedy
		return item
	}
	for name, c := range map[string]struct {
		item preflight.Item
		want preflight.State
	}{
		"its snapshot":  {failed(areaSource, checks.SnapshotOf, "a.o", "grant"), preflight.Unknown},
		"its cleanup":   {failed(areaMarking, checks.Table, "a.o", ""), preflight.Unknown},
		"another cause": {failed(areaMarking, checks.Table, "a.o", "add a key"), preflight.Failed},
		"another table": {failed(areaSource, checks.SnapshotOf, "b.o", "grant"), preflight.Failed},
	} {
		items := []preflight.Item{failed(areaSource, checks.Table, "a.o", "grant"), c.item}
		failOnce(items, new(config.Config))
		if items[0].State != preflight.Failed || items[1].State != c.want {
			t.Errorf("%s: %+v", name, items)
		}
	}
}
