package main

import (
	"cmp"
	"slices"
	"testing"
	"time"
)

func minute(n int) time.Time { return time.Unix(1e9, 0).Add(time.Duration(n) * time.Minute) }

// The rows 1 to 5 of one key commit a minute apart. Each case says which of them Kafka has, and what else happened.
func TestOracle(t *testing.T) {
	all, without3 := []int{1, 2, 3, 4, 5}, []int{1, 2, 4, 5}
	purged := func(e *evidence) {
		at := minute(3)
		e.harms = []*harm{{action: "purge", began: at, since: at, until: at, earliest: at, recovered: minute(4)}}
	}
	warned := func(l possibleLoss) func(*evidence) {
		l.Reason, l.seen = "purged", cmp.Or(l.seen, minute(4))
		return func(e *evidence) { purged(e); e.losses, e.remaining = []possibleLoss{l}, []possibleLoss{l} }
	}
	exact := possibleLoss{From: minute(3), To: minute(3)}
	halted := func(warns bool) func(*evidence) {
		return func(e *evidence) {
			purged(e)
			e.halts = []halt{{reason: "diverged", warns: warns, since: minute(3), until: minute(4)}}
		}
	}
	truncated := func(witnessed, audited bool) func(*evidence) {
		return func(e *evidence) {
			purged(e)
			e.harms[0].topicsOf, e.harms[0].witnessed, e.audited = tables, witnessed, audited
		}
	}
	// With one time, a new process shows it. With two, the process that ran all along does.
	auditedThrough := func(times ...time.Time) func(*evidence) {
		return func(e *evidence) {
			truncated(false, true)(e)
			e.harms[0].unaudited = minute(4)
			for _, through := range times {
				e.harms[0].noteAudit(through, minute(6-2*len(times)))
			}
		}
	}
	// The checkpoint is lost, and only a search of the binlog can find row 3.
	forgotten := func(e *evidence) {
		at := minute(3)
		h := &harm{action: "lose-checkpoint", began: at, since: at, until: at, recovered: minute(4), searched: true}
		e.harms = append(e.harms, h)
	}
	foundLate := func(e *evidence) {
		forgotten(e)
		e.losses = []possibleLoss{{To: minute(3), seen: minute(6)}}
		e.remaining = e.losses
	}
	leftOut := func(e *evidence) { e.rows[2].leftOut = true }
	const silent, unnoticed = "rows are lost silently, after purge", "Kafka's loss goes unnoticed, after purge"
	for name, c := range map[string]struct {
		kafka []int
		setUp func(*evidence)
		want  string
	}{
		"complete":            {all, nil, ""},
		"missing":             {without3, nil, "rows are lost silently"},
		"missing after harm":  {without3, purged, silent},
		"missing later":       {[]int{1, 2, 3, 5}, purged, "later rows, which were never at stake, are lost, after purge"},
		"undone by a restore": {without3, func(e *evidence) { e.rows[2].undone = true }, ""},
		"covered":             {without3, warned(exact), ""},
		"loss of other times": {without3, warned(possibleLoss{From: minute(4), To: minute(4)}), silent},
		"loss of another table": {
			without3, warned(possibleLoss{From: minute(3), To: minute(3), Tables: []string{"app.refunds"}}), silent,
		},
		"loss too early": {
			without3, warned(possibleLoss{To: minute(3)}), "the possible loss purged begins before its cause",
		},
		"loss too late": {
			without3, warned(possibleLoss{From: minute(3), To: minute(5)}), "the possible loss purged ends after its cause",
		},
		"loss forgotten": {
			without3, func(e *evidence) { warned(exact)(e); e.remaining = nil }, "a possible loss is forgotten",
		},
		"needless loss": {
			all, func(e *evidence) { warned(exact)(e); e.harms = nil }, "harmless actions lead to the possible loss purged",
		},
		"loss after the recovery": {
			all, warned(possibleLoss{From: minute(3), To: minute(3), seen: minute(5)}),
			"harmless actions lead to the possible loss purged",
		},
		"loss as wide as an earlier action": {
			without3, func(e *evidence) {
				warned(possibleLoss{From: minute(1), To: minute(3)})(e)
				e.harms = append([]*harm{{round: -1, began: minute(1), recovered: minute(2)}}, e.harms...)
			}, "the possible loss purged begins before its cause",
		},
		"needless halt": {
			all, func(e *evidence) { e.halts = []halt{{reason: "purged", needless: true}} },
			"harmless actions lead to the halt purged",
		},
		"left out by a rule":            {without3, leftOut, ""},
		"left out, and published later": {[]int{1, 2, 4, 5, 3}, leftOut, ""},
		"left out, and another missing": {[]int{1, 4, 5}, leftOut, "rows are lost silently"},
		"deleted, and not found":        {without3, forgotten, "rows are lost silently, after lose-checkpoint"},
		"deleted, and found late":       {without3, foundLate, ""},
		"deleted, and purged":           {without3, func(e *evidence) { purged(e); forgotten(e) }, ""},
		"deleted, with start: latest":   {without3, func(e *evidence) { forgotten(e); e.harms[0].excused = true }, ""},
		"deleted after a purge": {
			without3, func(e *evidence) {
				e.harms = []*harm{{action: "purge", since: minute(1), until: minute(2), recovered: minute(4)}}
				forgotten(e)
			}, "rows are lost silently, after lose-checkpoint",
		},
		"halt warns": {without3, halted(true), ""},
		"halt is silent": {
			without3, halted(false), "the advice of the halt diverged loses rows and does not say so, after purge",
		},
		"Kafka's loss, unseen":    {without3, truncated(false, false), ""},
		"Kafka's loss, witnessed": {without3, truncated(true, false), unnoticed},
		"Kafka's loss, audited":   {without3, truncated(false, true), unnoticed},
		"Kafka's loss, after the audit": {
			without3, func(e *evidence) { truncated(false, true)(e); e.harms[0].unaudited = minute(4) }, "",
		},
		"Kafka's loss, while the audit was behind": {without3, auditedThrough(minute(2)), unnoticed},
		"Kafka's loss, during the audit's pass":    {without3, auditedThrough(minute(2), minute(3)), ""},
		"Kafka's loss, which the audit calls unknown": {
			without3, func(e *evidence) { truncated(false, true)(e); e.unknown = minute(4) }, "",
		},
		"reordered":             {[]int{1, 3, 2, 4, 5}, nil, "a key is out of order"},
		"repeated":              {[]int{1, 2, 3, 2, 3, 4, 5}, nil, "a row is repeated without a cause"},
		"repeated after a kill": {[]int{1, 2, 3, 2, 3, 4, 5}, func(e *evidence) { e.interrupted = true }, ""},
		"repeated under exactly-once": {
			[]int{1, 1, 2, 3, 4, 5}, func(e *evidence) { e.interrupted, e.exactlyOnce = true, true },
			"a row is repeated without a cause",
		},
		"split":    {all, func(e *evidence) { e.records[4].partition = 1 }, "a key is in two partitions"},
		"invented": {append(all, 6), nil, "a record is not what was written"},
		"rolled back": {
			all, func(e *evidence) { e.rows[1].rolledBack = true }, "a row that was rolled back is published",
		},
		"marked": {
			all, func(e *evidence) { delete(e.seen, 1) }, "a row is marked or deleted unpublished",
		},
	} {
		e := evidence{end: minute(6)}
		for _, n := range all {
			e.rows = append(e.rows, row{lane: lane{"orders", "k"}, number: n, began: minute(n), ended: minute(n)})
		}
		for _, n := range c.kafka {
			e.records = append(e.records, record{lane: lane{"orders", "k"}, number: n})
		}
		if e.see(e.records); c.setUp != nil {
			c.setUp(&e)
		}
		got := kindsOf(append(e.judge(), e.finishedUnpublished(e.rows, []int{1})...))
		if !slices.Equal(got, slices.DeleteFunc([]string{c.want}, func(s string) bool { return s == "" })) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestARepairMustBringBackEveryRowOfItsLoss(t *testing.T) {
	e := evidence{end: minute(3), rows: []row{{number: 1, began: minute(1), ended: minute(1)}}}
	l := possibleLoss{To: minute(2)}
	if len(e.unrepaired(l)) == 0 {
		t.Error("the missing row is no fault")
	}
	if e.records = []record{{number: 1}}; len(e.unrepaired(l)) > 0 {
		t.Error("the repaired row is a fault")
	}
}

func TestARepairByIDLeavesOnlyRowsThatKafkaLostAfterTheirAudit(t *testing.T) {
	for name, c := range map[string]struct {
		command   string
		unaudited time.Time
		faults    int
	}{
		"by id, audited before": {"verify --ids 2", minute(3), 0},
		"by id, audited after":  {"verify --ids 2", minute(0), 1},
		"by period":             {"verify --since 1h", minute(3), 1},
	} {
		e := evidence{
			end: minute(5), audited: true,
			rows:  []row{{lane: lane{"orders", "k"}, number: 1, began: minute(2), ended: minute(2)}},
			harms: []*harm{{until: minute(4), topicsOf: tables, unaudited: c.unaudited}},
		}
		got := e.unrepaired(possibleLoss{To: minute(4), Verify: c.command})
		if len(got) != c.faults {
			t.Errorf("%s: got %v, want %d faults", name, got, c.faults)
		}
	}
}
