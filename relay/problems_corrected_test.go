package relay

import (
	"slices"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
)

// namedLetters are waiting dead letters. Without ids, they are too many to name.
type namedLetters struct {
	DeadLetters

	reason string
	ids    []string
}

func (l namedLetters) Reasons() []string         { return []string{l.reason} }
func (l namedLetters) MayWait(_, id string) bool { return l.ids == nil || slices.Contains(l.ids, id) }

func TestOnlyCorrectionsAreLeftToOtherProblems(t *testing.T) {
	t.Parallel()
	stalled := func(topic string) status.Status {
		return status.Status{Stall: &status.Stall{Topics: []status.StalledTopic{{Topic: topic}}}}
	}
	skipped := func(reason rowlist.Reason, id string) rowlist.List {
		return rowlist.List{{Table: "t", Reasons: []rowlist.Reason{reason}, IDs: map[string]int64{id: 1}, Unlisted: 9000}}
	}
	typo, written, both := []string{"oder"}, []string{"order"}, []string{"oder", "order"}

	for name, c := range map[string]struct {
		topics  []string
		status  status.Status
		skipped rowlist.List
		letters DeadLetters
		want    int64
	}{
		"no other problem":          {topics: typo, want: 5000},
		"a stall":                   {topics: typo, status: stalled("oder")},
		"another stall":             {topics: typo, status: stalled("other"), want: 5000},
		"a written topic stalls":    {topics: written, status: stalled("order"), want: 5000},
		"unknown topics":            {status: stalled("oder"), want: 5000},
		"a skipped topic":           {topics: typo, skipped: skipped(poison.ReasonTopicSkipped, "9")},
		"an edit beside it":         {topics: both, skipped: skipped(poison.ReasonTopicSkipped, "9"), want: 5000},
		"a topic's dead letters":    {topics: typo, letters: namedLetters{reason: poison.ReasonTopicSkipped}},
		"a halt":                    {status: status.Status{Halt: &status.Halt{Table: "t", ID: "1"}}, want: 4999},
		"another table's halt":      {status: status.Status{Halt: &status.Halt{Table: "u", ID: "1"}}, want: 5000},
		"a skipped row":             {skipped: skipped("too_large", "1"), want: 4999},
		"a dead letter":             {letters: namedLetters{ids: []string{"1"}}, want: 4999},
		"dead letters without name": {topics: typo, letters: namedLetters{reason: "too_large"}, want: 5000},
	} {
		topics := new(conn.TopicIDs)
		topics.Wrote("cluster", "order", "id")
		o := completed(Options{Target: Target{Cluster: clusterOf{topics}, DeadLetters: c.letters}})
		filled := rowlist.List{{Table: "t", IDs: map[string]int64{"1": 1, "2": 2}, Unlisted: 4998, Topics: c.topics}}
		last := &checkpoint.Checkpoint{TopicIDs: topics.State(), Skipped: c.skipped, Filled: filled}

		var got int64
		for _, n := range o.withoutCorrectedRows(last, &c.status).Filled {
			got += n.Count()
		}
		if kept := last.Filled[0].Count(); got != c.want || kept != 5000 {
			t.Errorf("%s: %d rows are shown, want %d; %d are kept", name, got, c.want, kept)
		}
	}
}

func TestACorrectionIsRecognizedBeforeTheWrittenTopicsAreSaved(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		saved, written []string
		shown          bool
	}{
		"no topic is written":                  {},
		"the only written topic has retired":   {saved: []string{"old"}},
		"the first record went elsewhere":      {written: []string{"other"}},
		"the first record went to this topic":  {written: []string{"order"}, shown: true},
		"a later record has reached the topic": {saved: []string{"old"}, written: []string{"old", "order"}, shown: true},
	} {
		var saved, written conn.TopicIDs
		for _, topic := range c.saved {
			saved.Wrote("cluster", topic, "id")
		}
		for _, topic := range c.written {
			written.Wrote("cluster", topic, "id")
		}
		o := completed(Options{Target: Target{Cluster: clusterOf{&written}}})
		filled := rowlist.List{{Table: "t", IDs: map[string]int64{"1": 1}, Topics: []string{"order"}}}
		last := &checkpoint.Checkpoint{TopicIDs: saved.State(), Filled: filled}
		st := status.Status{Stall: &status.Stall{Topics: []status.StalledTopic{{Topic: "order"}}}}

		if shown := len(o.withoutCorrectedRows(last, &st).Filled) > 0; shown != c.shown {
			t.Errorf("%s: the updated row is shown: %t, want %t", name, shown, c.shown)
		}
	}
}
