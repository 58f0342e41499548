package relay

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/relay/hold"
)

type writtenNames struct {
	Topics

	names []string
}

func (w writtenNames) Names() []string { return w.names }

// stallProblemOf returns the listed problem of a stalled topic. written are the topics that the relay has written to.
func stallProblemOf(topic sink.StalledTopic, written ...string) problem.Problem {
	o := completed(Options{Commands: Commands{Flags: problem.Flags{Config: " --config c.yaml"}}})
	o.Target.Cluster = clusterOf{writtenNames{names: written}}
	found := &problemCollector{opts: o, progress: new(activity)}
	found.waitingTopics = map[string]hold.TopicReport{topic.Name: {StalledTopic: topic}}
	p := problem.New(problem.TopicStalled, "it does not exist", problem.Do("create it"))
	p.Topic = topic.Name
	found.add(p)

	st := &status.Status{
		Stall: &status.Stall{Topics: []status.StalledTopic{{Topic: topic.Name, Rows: 3, SkipCommand: "skip"}}},
	}
	found.finish(st)
	return st.Problems[0]
}

func TestAStallNamesItsOldestRow(t *testing.T) {
	t.Parallel()
	const table, flags = "shop.outbox", " --table shop.outbox --config c.yaml"
	unnamed := stallProblemOf(sink.StalledTopic{Name: "oder"})
	if unnamed.Rows.Table != "" || strings.Contains(fmt.Sprint(unnamed.Effects), "table") {
		t.Errorf("an unknown row is described as %+v", unnamed)
	}

	for id, want := range map[string]struct{ id, arguments string }{
		"":                         {},
		"7":                        {"7", " 7" + flags},
		"-7":                       {"-7", flags + " -- -7"},
		"a; b":                     {"a; b", " 'a; b'" + flags},
		"\x00\x01":                 {"0001", " 0001" + flags},
		strings.Repeat("\xff", 16): {"ffffffff-ffff-ffff-ffff-ffffffffffff", " ffffffff-ffff-ffff-ffff-ffffffffffff" + flags},
	} {
		p := stallProblemOf(sink.StalledTopic{Name: "oder", OldestRow: sink.Row{Table: table, ID: id}})
		if p.ID != unnamed.ID || p.Rows.Table != table || strings.Join(p.Rows.FirstIDs, "") != want.id ||
			!strings.Contains(fmt.Sprint(p.Effects), table) {
			t.Errorf("id %q: got %+v", id, p)
		}

		steps := slices.Clone(unnamed.Steps)
		if id != "" {
			trace := problem.Run(problem.Find, p.Steps[1].Text, "outbox-relay trace"+want.arguments)
			steps = slices.Insert(steps, 1, trace)
		}
		if !slices.Equal(p.Steps, steps) {
			t.Errorf("id %q:\n got %s\nwant %s", id, p.Steps.Line(), steps.Line())
		}
	}
}

func TestAStallMentionsASimilarTopic(t *testing.T) {
	t.Parallel()
	written := []string{"shop.refund", "shop.orders", "shop.order", "orders.v1"}
	for name, c := range map[string]struct {
		topic sink.StalledTopic
		want  string
	}{
		"a letter is missing":       {sink.StalledTopic{Name: "shop.oder", Denied: true}, "shop.order"},
		"two letters are swapped":   {sink.StalledTopic{Name: "shop.rfeund", Denied: true}, "shop.refund"},
		"the case differs":          {sink.StalledTopic{Name: "shop.REFUND", Denied: true}, "shop.refund"},
		"a new version":             {sink.StalledTopic{Name: "orders.v2", Denied: true}, "orders.v1"},
		"nothing is similar":        {sink.StalledTopic{Name: "shop.payment", Denied: true}, ""},
		"a broker is the cause":     {sink.StalledTopic{Name: "shop.oder"}, ""},
		"the topic has had records": {sink.StalledTopic{Name: "shop.oder", Denied: true, Accepted: true}, ""},
		"an earlier session wrote":  {sink.StalledTopic{Name: "shop.orders", Denied: true}, ""},
	} {
		p := stallProblemOf(c.topic, written...)
		_, got, _ := strings.Cut(p.Effects[len(p.Effects)-1], "similar name, ")
		if got != c.want || !slices.Equal(p.Steps, stallProblemOf(c.topic).Steps) {
			t.Errorf("%s: got %q and the steps %s, want %q", name, got, p.Steps.Line(), c.want)
		}
	}
}
