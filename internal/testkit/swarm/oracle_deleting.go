package main

import (
	"fmt"
	"slices"
	"time"
)

// This file judges the delayed delete. gone has the numbers of the rows that are no longer in their tables, in order.

// deletedEarly checks that each row which was gone at that time had waited for the retention.
func deletedEarly(rows []row, gone []int, at time.Time) []fault {
	for _, n := range gone {
		r := rows[n-1]
		if age := at.Sub(r.began); age < runRetention {
			return []fault{{"a row is deleted before its time", fmt.Sprintf("row %d of %s, within %v", n, r.table, age)}}
		}
	}
	return nil
}

// deletedLastCopies checks the rows whose records Kafka has lost. finishedUnpublished checks those that never had one.
func (e *evidence) deletedLastCopies(gone []int) []fault {
	present := e.present()
	for _, n := range gone {
		r := e.rows[n-1]
		for _, h := range e.takenByKafka(r) {
			if !present[n] && e.mustKeep(r, h) {
				return []fault{{"a row that Kafka has lost is deleted" + afterAction + h.action,
					fmt.Sprintf("row %d of %s (%s)", n, r.table, clock(r.ended))}}
			}
		}
	}
	return nil
}

// mustKeep reports whether the relay could know of Kafka's loss before the row was due.
func (e *evidence) mustKeep(r row, h *harm) bool {
	if e.forgetful {
		return false
	}

	due := r.began.Add(runRetention)
	topicChanged := h.newTopics && due.After(h.until.Add(slack))
	listed := slices.ContainsFunc(e.losses, func(l possibleLoss) bool {
		return l.covers(r) && !l.namesRows() && l.seen.After(h.began) && due.After(l.seen)
	})
	return topicChanged || listed || e.auditMustNotice(r, h)
}

// lostAfterDeleting reports whether a row was delivered and deleted, and Kafka may have lost it since.
// deletedLastCopies says whether it should have stayed.
func (e *evidence) lostAfterDeleting(r row) bool {
	return e.seen[r.number] && slices.Contains(e.gone, r.number) && len(e.takenByKafka(r)) > 0
}

// deliveredButLeft returns the rows from before the end that are both in Kafka and in one of these tables.
func (e *evidence) deliveredButLeft(gone []int, watched []string) (left []row) {
	present := e.present()
	for _, r := range e.rows {
		_, deleted := slices.BinarySearch(gone, r.number)
		delivered := r.exists() && r.ended.Before(e.end) && present[r.number]
		if delivered && !deleted && slices.Contains(watched, r.table) {
			left = append(left, r)
		}
	}
	return left
}
