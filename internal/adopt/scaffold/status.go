package scaffold

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/table/naming"
)

const (
	pendingValues = "pending new created ready scheduled unpublished unsent unprocessed notsent init initial " +
		"waiting queued todo"
	claimedValues = "processing sending publishing dispatching inprogress inflight claimed locked"
	failedValues  = "failed error"
	finalValues   = "cancelled canceled skipped ignored expired dead discarded rejected archived processing"

	// null stands for NULL among sampled statuses.
	null = "NULL"
)

// undecided is printed for the user to replace. The relay refuses it, because the values must differ.
var undecided = config.StatusValues{Pending: "CHOOSE", Published: "CHOOSE"}

func isNumber(c *event.Column) bool { return c.Type.IsNumeric() || c.Type == event.ColumnBit }

// flagValues returns the numbers that a flag has before and after its row is sent.
func flagValues(c *event.Column) config.StatusValues {
	if naming.HasWord(c.Name, naming.UnsentWords) {
		return config.StatusValues{Pending: "1", Published: "0"}
	}
	return config.StatusValues{Pending: "0", Published: "1"}
}

// statusColumns returns those that are named for publishing. Without one it returns other statuses, such as
// order_status, and false.
func (t *table) statusColumns() (_ []*event.Column, certain bool) {
	own := t.all(naming.IsSendingStatus)
	if len(own) > 0 {
		return own, true
	}
	return t.all(func(c *event.Column) bool { return naming.IsStatus(c) && !slices.Contains(t.unrelated, c.Name) }), false
}

// chooseStatus sets the status column and its values, if the table has one. It returns false if the user must choose.
func (t *table) chooseStatus() bool {
	columns, certain := t.statusColumns()
	if len(columns) == 0 {
		return true
	}
	a, c := &t.rule.AfterPublish, columns[0]
	values, sure := t.statusValues(c)
	a.Columns.Status, a.Values = c.Name, values
	if certain && sure && len(columns) == 1 && t.markError() == nil {
		return true
	}
	var choices []string
	for _, c := range columns {
		choice := fmt.Sprintf("%s (sampled values %.300s", c.Name, fmt.Sprintf("%.40q", t.samples[c]))
		if len(c.Members) > 0 {
			choice += fmt.Sprintf(", members %.300s", fmt.Sprintf("%q", c.Members))
		}
		if d := t.facts(c).Default; d != "" {
			choice += fmt.Sprintf(", default %.40q", d)
		}
		choices = append(choices, choice+")")
	}
	a.Values = undecided
	t.ask("the status is unclear in %s; set after_publish.values to the statuses of new and of published rows, "+
		"and after_publish.columns.status to their column", strings.Join(choices, " and "))
	return false
}

// statusValues returns false unless it can account for the column's default and every sampled value.
func (t *table) statusValues(c *event.Column) (v config.StatusValues, sure bool) {
	sampled, initial := t.samples[c], t.facts(c).Default
	if isNumber(c) {
		v = flagValues(c)
		startsPending := initial == v.Pending || initial == "" && (!c.Nullable || slices.Contains(sampled, v.Pending))
		other := func(s string) bool { return s != "0" && s != "1" }
		return v, naming.IsFlag(c) && startsPending && !slices.ContainsFunc(sampled, other)
	}
	known := slices.Concat(sampled, c.Members)
	matching := func(list string) []string {
		found := slices.DeleteFunc(slices.Clone(known), func(s string) bool { return !naming.Among(s, list) })
		return append(found, "")
	}
	pending := matching(pendingValues)
	v = config.StatusValues{
		Pending: cmp.Or(initial, pending[0]), Published: matching(naming.SentValues)[0], Failed: matching(failedValues)[0],
	}
	if v.Published == "" && v.Pending == strings.ToLower(v.Pending) {
		v.Published = "published"
	}
	const finished = naming.SentValues + " " + failedValues + " " + finalValues
	rival := slices.ContainsFunc(pending, func(s string) bool { return s != "" && s != v.Pending })
	claimed := matching(claimedValues)[0]
	takenOver := func(s string) bool { return s != "" && s == claimed && s != v.Pending }
	unknown := func(s string) bool { return s != v.Pending && !takenOver(s) && !naming.Among(s, finished) }
	if v.Pending == "" || naming.Among(v.Pending, finished) || rival && !naming.Among(initial, pendingValues) ||
		slices.ContainsFunc(sampled, unknown) {
		return v, false
	}
	if takenOver(claimed) && claimed != "PROCESSING" {
		t.rule.Poll.Processing = claimed
		t.note("Rows that the existing publisher has left as %s are published too.", claimed)
	}
	others := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(known))), func(s string) bool {
		return s == v.Pending || s == v.Published || s == v.Failed || takenOver(s)
	})
	if len(others) > 0 {
		t.note("Rows whose %s is %.300s are not published.", c.Name, fmt.Sprintf("%q", others))
	}
	return v, true
}
