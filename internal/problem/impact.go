package problem

import (
	"cmp"
	"slices"
)

// An operator who sees a problem first needs two answers: is the relay still publishing, and is data at risk? This file
// chooses those two sentences. Most of them come from the Traits of the problem's code, which table.go defines.

// These sentences are shared by several codes in table.go.
const (
	allRowsWait = "Publishing has stopped, and new rows of all topics wait."
	notLost     = "Waiting rows are not lost: they are published once this is resolved, as long as MySQL still has them."
	staleValues = "The current values of these rows are missing from Kafka."
)

// Impact returns the two sentences that are shown first among the effects of p: what is still being published, and
// whether data is at risk. list is the list that contains p. It is needed because waiting rows are not safe if another
// problem reports that MySQL has purged binlogs.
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

// RowsWait reports whether the rows that p counts are only waiting, for example for a stalled topic or for Kafka. The
// relay publishes those rows without a repair once the cause is gone.
func (p Problem) RowsWait() bool {
	stop := TraitsOf(p.Code).Stop
	return stop == Wait || stop == Outage
}
