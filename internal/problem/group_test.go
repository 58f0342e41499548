package problem

import (
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// stalls returns n topics that are stalled for one reason, with the steps of a topic that can be skipped.
func stalls(n int, reason string) (list []Problem) {
	for i := range n {
		topic := fmt.Sprint(reason, i)
		list = append(list, Problem{
			Code: TopicStalled, Reason: reason, Topic: topic, What: "stalled: topic " + topic + " is bad", Blocks: true,
			Rows: Rows{Count: 2}, Effects: []string{"at least 2 rows are waiting", "the spool has room"},
			Steps: Steps{Run(Fix, "create it with", "create "+topic), Run(GiveUp, "run", "skip "+topic)},
		})
	}
	return list
}

func TestOnlyManyTopicsWithOneReasonFormAGroup(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		found []Problem
		sizes []int
	}{
		"a few topics":          {stalls(5, "missing"), []int{1, 1, 1, 1, 1}},
		"many topics":           {stalls(1000, "missing"), []int{1000}},
		"a few for each reason": {slices.Concat(stalls(3, "missing"), stalls(3, "policy")), []int{1, 1, 1, 1, 1, 1}},
		"two reasons, and others": {
			slices.Concat(stalls(6, "missing"), stalls(1, "schema"), stalls(7, "policy"), []Problem{{Code: RuleWarning}}),
			[]int{6, 1, 7, 1},
		},
		"stalls without a topic": {slices.Repeat([]Problem{{Code: TopicStalled}}, 6), []int{1, 1, 1, 1, 1, 1}},
		"another code":           {slices.Repeat([]Problem{{Code: KafkaWarning, Topic: "a"}}, 6), []int{1, 1, 1, 1, 1, 1}},
	} {
		var sizes []int
		for _, group := range Groups(List("r", c.found)) {
			sizes = append(sizes, len(group))
		}
		if !slices.Equal(sizes, c.sizes) {
			t.Errorf("%s: the groups have %v problems, want %v", name, sizes, c.sizes)
		}
	}
}

func TestASummaryHasACountExamplesAndOneCommand(t *testing.T) {
	t.Parallel()
	list := List("r", stalls(1000, "missing"))
	p := Summary(list)

	const what = "1000 topics are stalled for the same reason: missing0, missing1, missing2 and 997 more. " +
		"The first is stalled: topic missing0 is bad"
	effects := []string{"at least 2000 rows are waiting for these topics", "the spool has room"}
	if p.ID != list[0].ID || p.What != what || !slices.Equal(p.Effects, effects) {
		t.Errorf("got %+v", p)
	}
	commands := slices.DeleteFunc(slices.Clone(p.Steps), func(s Step) bool { return s.Command == "" })
	if !slices.Equal(commands, Steps{Run(Fix, "for topic missing0 alone: create it with", "create missing0")}) {
		t.Errorf("the commands are %+v", commands)
	}
	if !reflect.DeepEqual(list, List("r", stalls(1000, "missing"))) {
		t.Error("the summary has changed the list")
	}
}

func TestASummarySuggestsOnlyWhatIsSafeAndCanHelp(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		reason                       string
		skippable, reloads, restarts bool
	}{{"missing", true, true, true}, {"policy", true, true, false}, {"missing", false, false, false}} {
		group := stalls(6, c.reason)
		if !c.skippable {
			group[0].Steps = Steps{Do("start the brokers")}
		}
		steps := Summary(group).Steps.Line()
		if strings.Contains(steps, "reload") != c.reloads || strings.Contains(steps, "restart") != c.restarts ||
			strings.HasPrefix(steps, "start the brokers") == c.skippable {
			t.Errorf("%+v: the steps are %q", c, steps)
		}
	}
}

// The test is not parallel, because it reads the allocations of the whole process.
func TestMergingAllocatesInProportionToTheProblems(t *testing.T) {
	for name, change := range map[string]func(*Problem){
		"missing topics": func(*Problem) {},
		"denied topics":  func(p *Problem) { p.Steps[0].Broad = true },
		"an outage":      func(p *Problem) { p.Follows = []Code{TopicStalled} },
		"locked tables":  func(p *Problem) { p.Code, p.Subject, p.Locked, p.Effects = TableFailing, p.Topic, true, nil },
	} {
		allocated := func(n int) uint64 {
			found := stalls(n, "missing")
			for i := range found {
				change(&found[i])
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			Summaries(List("r", found))
			runtime.ReadMemStats(&after)
			return after.TotalAlloc - before.TotalAlloc
		}
		if few, many := allocated(200), allocated(2000); many > 20*few {
			t.Errorf("%s: 200 take %d bytes, and 2,000 take %d", name, few, many)
		}
	}
}

func TestMergingLeavesTheCallersEffectsAlone(t *testing.T) {
	t.Parallel()
	effects := []string{"own", "spare"}
	effect := New(AuditFailing, "the audit waits").Following(Outages, "")
	list := List("r", []Problem{{Code: KafkaUnavailable, Effects: effects[:1]}, effect, effect})
	if !slices.Equal(list[0].Effects, []string{"own", "the audit waits"}) || effects[1] != "spare" {
		t.Errorf("the entry has the effects %q, and the caller %q", list[0].Effects, effects)
	}
}

func TestManyDeniedTopicsGetAStepForAllOfThem(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		topics                      int
		skippable, reroutes, labels bool
	}{{1, true, false, false}, {5, true, false, true}, {6, true, true, true}, {6, false, false, false}} {
		found := stalls(c.topics, "denied")
		for i := range found {
			found[i].Steps[0].Broad, found[i].Countable = true, true
			if !c.skippable {
				found[i].Steps = found[i].Steps[:1]
			}
		}
		list := List("r", found)
		steps := list[0].WithFix(func(command string) string { return command }).Steps
		isLabelled := strings.Contains(steps.Line(), "for topic denied0 alone: if the rows name a wrong topic")
		if len(list) != 1 || !steps[0].Broad || slices.Contains(steps, rerouteAll) != c.reroutes || isLabelled != c.labels {
			t.Errorf("%+v: %d problems, and the steps are %q", c, len(list), steps.Line())
		}
	}
}
