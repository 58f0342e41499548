package check

import (
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
)

// failOnce marks as not checked the items that only repeat another's failure. Each area connects by itself, so one
// refused login would fail them all.
func failOnce(items []preflight.Item, cfg *config.Config) {
	has := func(state preflight.State, part checks.Part, name, subject string) bool {
		id := checks.ID{Part: part, Name: name, Subject: subject}
		return slices.ContainsFunc(items, func(i preflight.Item) bool { return i.ID == id && i.State == state })
	}
	noMySQL := has(preflight.Failed, checks.Source, checks.Login, "") &&
		!has(preflight.OK, checks.Source, checks.Login, "")
	noKafka := has(preflight.Unknown, checks.Kafka, checks.Topics, "")
	storeOnSource := cfg.Checkpoint.Store == config.StoreMySQL && len(cfg.Checkpoint.Addresses) == 0

	for i, item := range items {
		readsStore := item.ID.Is(checks.Checkpoint, checks.Position)
		usesSource := item.ID.Part == checks.Marking || item.ID.Is(checks.Other, checks.Coverage)
		switch {
		case item.State == preflight.OK:
		case needsTable(item) && has(preflight.Failed, checks.Source, checks.Table, item.ID.Subject):
			items[i] = notChecked(item, "the table's own check passes")
		case item.State == preflight.Warning:
		case noMySQL && usesSource, noMySQL && readsStore && storeOnSource:
			items[i] = notChecked(item, "the login to MySQL works")
		case noKafka && readsStore && cfg.Checkpoint.Store == config.StoreKafka:
			items[i] = notChecked(item, "the Kafka checks pass")
		}
	}
}

// needsTable reports whether an item may only repeat that its table cannot be read.
func needsTable(i preflight.Item) bool {
	switch {
	case i.ID.Is(checks.Marking, checks.Table):
		return i.State == preflight.Failed && i.Remedy == "" // one with a remedy has a cause of its own
	case i.ID.Is(checks.Source, checks.SnapshotOf):
		return i.State == preflight.Failed
	}
	return i.ID.Is(checks.Other, checks.CoverageOf)
}

func notChecked(i preflight.Item, until string) preflight.Item {
	return preflight.Item{
		ID: i.ID, Area: i.Area, Name: i.Name, State: preflight.Unknown, Detail: "not checked until " + until,
	}
}
