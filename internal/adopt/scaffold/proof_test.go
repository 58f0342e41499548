package scaffold

import (
	"slices"
	"testing"

	"outbox-relay/config"
)

func TestAProofSettlesOnlyItsOwnDoubts(t *testing.T) {
	for name, c := range map[string]struct{ key, proved, wantKey, wantStep string }{
		"the key":       {"{ref}", aboutKey, "{ref}", ""},
		"the value":     {"{ref}", aboutValue, "{ref}", "the key may be any of"},
		"an unfit rule": {"{absent}", aboutKey, "{payload->>$.aId|or:id}", "is not valid"},
	} {
		t.Run(name, func(t *testing.T) {
			outbox := newTable("shop.outbox", "id serial, ref char, payload json").with("payload", `{"aId": 1, "bId": 2}`)
			p := propose(t, "", "", outbox)
			rule := p.Guess(0)
			rule.Key = c.key

			p.Adopt(map[int]Proof{0: {Rules: []config.Table{rule}, Proved: []string{c.proved}}})

			wantLine(t, p.Steps, c.wantStep)
			if got := p.Config.Tables[0].Key; got != c.wantKey {
				t.Errorf("the key is %s, want %s", got, c.wantKey)
			}
		})
	}
}

func TestAProvedRuleKeepsItsPattern(t *testing.T) {
	const columns = "id serial, aggregate_type char, entity_id char, event_type char, payload json"
	p := propose(t, "", "t%.outbox", newTable("t1.outbox", columns), newTable("t2.outbox", columns))
	rule := p.Guess(0)
	rule.Topic = "{@database}"

	p.Adopt(map[int]Proof{0: {Rules: []config.Table{rule}}})

	got := p.Config.Tables
	if len(got) != 1 || !got[0].Table.IsPattern() || got[0].Topic != rule.Topic || got[0].Key != "{entity_id}" {
		t.Errorf("%+v", got)
	}
}

func TestASendersOwnColumnsAreKnown(t *testing.T) {
	outbox := newTable("shop.outbox",
		"id serial, payload json, created_at time, status char PENDING, attempts int, sent_at time?")

	got := outbox.with("status", "PENDING", "SENT").changing()

	if want := []string{"status", "attempts", "sent_at"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
