package problem

import (
	"cmp"
	"slices"
)

// Sentences that several codes share in the table.
const (
	allRowsWait = "Publishing has stopped, and new rows of all topics wait."
	notLost     = "Waiting rows are not lost: they are published once this is resolved, as long as MySQL still has them."
	staleValues = "The current values of these rows are missing from Kafka."
)

// Impact returns the sentences that are shown first among the effects of p: what is still being published, and whether
// data is at risk. list is the list that contains p.
func (p Problem) Impact(list []Problem) []string {
	traits := TraitsOf(p.Code)

	flow := traits.publishingText
	switch {
	case p.Code == TopicStalled && p.Reason == "poison": // the relay is about to halt
		flow = allRowsWait
	case flow == "" && p.Blocks:
		flow = "Some or all publishing has stopped."
	case flow == "":
		flow = "This problem does not stop publishing."
	}

	risk := cmp.Or(traits.riskByReason[p.Reason], traits.riskText)
	binlogsAreGone := slices.ContainsFunc(list, func(other Problem) bool {
		return other.Code == OnlyCopy || other.Code == BinlogPurged
	})
	if risk == notLost && binlogsAreGone {
		risk = "Waiting rows are at risk, because MySQL has purged binlogs that the relay needs."
	}
	return []string{flow, risk}
}

// RowsWait reports whether the rows that p counts only wait for a stalled topic or for Kafka, and will be published
// without a repair.
func (p Problem) RowsWait() bool {
	stop := TraitsOf(p.Code).Stop
	return stop == Wait || stop == Outage
}
