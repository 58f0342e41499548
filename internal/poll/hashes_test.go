package poll

import (
	"testing"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/pinned"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

func layoutWithRules(rules ...router.Rule) *layout {
	table := &afterpublish.Table{Table: &outbox.Table{Name: catalog.TableName{Schema: "shop", Name: "订单"}}}
	return &layout{Table: table, settings: Settings{Ignores: true, Rules: rules}}
}

// Pollers of different releases find each other by these locks. U+1FAE9 is newer than Unicode 15.
func TestHashesInLockNamesArePinned(t *testing.T) {
	t.Parallel()
	l := layoutWithRules(router.Rule{
		Preset: "outbox", Topic: "{kind}",
		When: map[string][]string{"kind": {"<&> \u2028 \U0001FAE9"}}, WhenNot: map[string][]string{"state": {"draft"}},
	})
	names := l.lockNames(&Options{Name: "orders", Cluster: "cluster"}, l.settings.scope())
	pinned.JSON(t, append(names, l.sharingLock()), `[
		"'outbox-poll/c0bef956dbd5358e9ffdfae83a44cae9a9cd9148'",
		"'outbox-poll/d1a28c73fa48135d937983e9ceca28f128abfd5e'",
		"'outbox-poll/40eaa090c3191d2c27aa85109ebe3ca3c64898cd'",
		"'outbox-poll/0638e0656385983f2fa230f275623a7fc0383e84'"
	]`)
}

// A relay recognizes the rows that it had claimed before a restart by the start of their token.
func TestHashInATokenIsPinned(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, newToken("orders")[:ownerLength], `"relay-1c168adb00d2-"`)
}

// Otherwise check and a standby report that the running relay polls for a different destination.
func TestTwoProcessesWithTheDebeziumPresetHaveTheSameDestination(t *testing.T) {
	t.Parallel()
	destination := func(o debezium.Options) string {
		return layoutWithRules(router.Rule{Preset: "debezium", Debezium: &o}).lockNames(&Options{}, allRows)[1]
	}
	first := destination(debezium.Options{RunID: "first"})
	if second := destination(debezium.Options{RunID: "second"}); second != first {
		t.Errorf("the run id changes the lock from %s to %s", first, second)
	}
	if destination(debezium.Options{RunID: "first", TopicReplacement: "other"}) == first {
		t.Error("another topic does not change the lock")
	}
}
