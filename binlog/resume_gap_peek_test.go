package binlog_test

import (
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/testkit/fakemysql"
)

// A stored offset that does not lie between transactions halts the start as binlog_reset.
func TestAnOffsetBeforeAnIgnorableEventIsJudgedByWhatFollows(t *testing.T) {
	t.Parallel()
	const ofAurora = event.Type(100)
	ignorable := func(t event.Type) *stream { return newStream().eventWith(t, event.FlagIgnorable, []byte("x")) }
	for name, c := range map[string]struct {
		dump    *stream
		between bool
	}{
		"a transaction":             {ignorable(ofAurora).transaction(1, "a"), true},
		"after MySQL's own type":    {ignorable(event.TypeIgnorable).transaction(1, "a"), true},
		"the rest of a transaction": {ignorable(ofAurora).xid(), false},
		"without the flag":          {newStream().event(ofAurora).transaction(1, "a"), false},
	} {
		source := &fakemysql.Source{Streams: [][]byte{c.dump.bytes()}}
		between, err := binlog.LiesBetweenTransactions(t.Context(), fakeOptions(source), "binlog.000001", 4)
		if err != nil || between != c.between {
			t.Errorf("%s: got %t, %v", name, between, err)
		}
	}
}
