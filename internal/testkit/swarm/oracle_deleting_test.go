package main

import (
	"slices"
	"testing"
	"time"
)

func firstRow() row {
	return row{lane: lane{"orders", "k"}, number: 1, began: minute(1), ended: minute(1)}
}

func TestARowMustWaitForItsRetention(t *testing.T) {
	for age, want := range map[time.Duration]int{runRetention - time.Millisecond: 1, runRetention: 0} {
		if got := deletedEarly([]row{firstRow()}, []int{1}, minute(1).Add(age)); len(got) != want {
			t.Errorf("gone after %v: got %v, want %d faults", age, got, want)
		}
	}
}

// Kafka loses a row's record a second after its commit, and the row is deleted.
func TestTheLastCopyMustStayIfTheRelayCouldKnow(t *testing.T) {
	lost, due := minute(1).Add(time.Second), minute(1).Add(runRetention)
	listed := func(at time.Time, command string) []possibleLoss {
		return []possibleLoss{{To: lost, Verify: command, seen: at}}
	}
	recreated, truncated := harm{until: lost, newTopics: true}, harm{until: lost}

	for name, c := range map[string]struct {
		harm     harm
		evidence evidence
		faults   int
	}{
		"a new topic":                {recreated, evidence{}, 1},
		"published again":            {recreated, evidence{records: []record{{number: 1}}}, 0},
		"the checkpoint is lost too": {recreated, evidence{forgetful: true}, 0},
		"lost when it was due":       {harm{until: due, newTopics: true}, evidence{}, 0},
		"no sign of it":              {truncated, evidence{}, 0},
		"listed in time":             {truncated, evidence{losses: listed(lost, "")}, 1},
		"listed too late":            {truncated, evidence{losses: listed(due, "")}, 0},
		"other rows are listed":      {truncated, evidence{losses: listed(lost, "verify --ids 2")}, 0},
		"not audited yet":            {truncated, evidence{audited: true}, 1},
		"audited before":             {harm{until: lost, unaudited: lost}, evidence{audited: true}, 0},
	} {
		e := c.evidence
		c.harm.topicsOf = tables
		e.rows, e.harms = []row{firstRow()}, []*harm{&c.harm}
		if got := e.deletedLastCopies([]int{1}); len(got) != c.faults {
			t.Errorf("%s: got %v, want %d faults", name, got, c.faults)
		}
	}
}

func TestADeletedRowThatKafkaLostBelongsOnlyToKafkasLoss(t *testing.T) {
	for _, c := range []struct {
		reason    string
		delivered bool
		gone      []int
		faults    int
	}{
		{"start_latest", true, []int{1}, 0},
		{"start_latest", false, []int{1}, 1},
		{"start_latest", true, nil, 1},
		{"kafka_cluster", true, []int{1}, 1},
		{"audit", true, []int{1}, 1},
	} {
		e := evidence{
			end: minute(3), rows: []row{firstRow()}, seen: map[int]bool{1: c.delivered}, gone: c.gone,
			harms: []*harm{{until: minute(2), topicsOf: tables}},
		}
		if got := e.unrepaired(possibleLoss{Reason: c.reason, To: minute(2)}); len(got) != c.faults {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestDeliveredRowsMustGo(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*evidence)
		gone   []int
		left   int
	}{
		"left":                {left: 1},
		"deleted":             {gone: []int{1}},
		"not in Kafka":        {change: func(e *evidence) { e.records = nil }},
		"undone by a restore": {change: func(e *evidence) { e.rows[0].undone = true }},
		"after the end":       {change: func(e *evidence) { e.end = minute(0) }},
		"without a rule":      {change: func(e *evidence) { e.rows[0].table = tables[1] }},
	} {
		e := evidence{end: minute(2), rows: []row{firstRow()}, records: []record{{number: 1}}}
		if c.change != nil {
			c.change(&e)
		}
		if got := e.deliveredButLeft(c.gone, tables[:1]); len(got) != c.left {
			t.Errorf("%s: got %v, want %d rows", name, got, c.left)
		}
	}
}

func TestACensusFindsRowsThatGoOrStayWrongly(t *testing.T) {
	for _, c := range []struct {
		inTable, inKafka bool
		age              time.Duration
		wrong, left      string
	}{
		{inKafka: true, age: time.Minute},
		{inTable: true, age: time.Hour},
		{age: time.Hour, wrong: "row 7 is gone, and Kafka lacks it"},
		{inKafka: true, age: time.Second, wrong: "row 7 is gone within 1s"},
		{inTable: true, inKafka: true, left: "row 7 is delivered, and still in the table"},
	} {
		found := census{
			rows: []storedRow{{7, minute(0)}}, at: minute(0).Add(c.age),
			inTable: map[int]bool{7: c.inTable}, inKafka: map[int]bool{7: c.inKafka},
		}
		if wrong, left := found.wronglyDeleted(time.Minute), found.left(); wrong != c.wrong || left != c.left {
			t.Errorf("%+v: got %q and %q", c, wrong, left)
		}
	}
}

func TestTheSeedChoosesTheCleanupUnlessItIsForced(t *testing.T) {
	for name, drawPlan := range map[string]func(uint64, bool) plan{
		"loss":    func(seed uint64, delayed bool) plan { return draw(seed, false, delayed) },
		"routine": drawRoutine,
	} {
		var chosen []string
		for seed := range uint64(64) {
			if p := drawPlan(seed, false); p.is("mode", "binlog") {
				chosen = append(chosen, p.setup["after"])
			}
			if p := drawPlan(seed, true); !p.delays() || p.is("audit", "off") || p.check() != nil {
				t.Errorf("%s: seed %d was forced to %q", name, seed, p)
			}
		}
		if !slices.Contains(chosen, "mark") || !slices.Contains(chosen, "delayed") {
			t.Errorf("%s: the seeds chose only %v", name, chosen)
		}
	}
}
