package watch

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"
)

// place is a point in the order of the rows, by each of its measures.
type place struct {
	seq, serial uint64
	at          int64
}

func (p *place) extend(r *row) {
	*p = place{max(p.seq, r.seq), max(p.serial, r.serial), max(p.at, r.at)}
}

// follows reports whether p is known to be after a row.
func (p *place) follows(r *row) bool {
	switch {
	case r.is(logged):
		return p.seq > r.seq
	case r.serial != 0:
		return p.serial > r.serial
	}
	return r.at != 0 && p.at > r.at
}

// survey is what the events as a whole show of the other relay. A row is classified by a survey that is older than the
// last read of the topics, so that records which were on their way have arrived.
type survey struct {
	at         int64
	furthest   place // of the delivered rows
	lastAbsent place // of the others
	oldest     int64 // the time of the oldest delivered row, or 0

	suspects     int    // rows without a record that are overdue, and not yet reported as missing or unknown
	lowestSerial uint64 // of the suspects
	awaited      int64  // when the last row without a record and of unknown age is due, or 0

	// The delivered rows that the table still shows as not sent, and the others.
	stayed, gone               int64
	oldestStayed, newestRecord int64
}

// passed reports whether the relay has gone past a row. A relay that is behind or has stopped may have sent only a part
// of its last batches.
func (s *survey) passed(r *row, late time.Duration) bool {
	const backlogRows, batchRows, batchTime = 20, 10_000, time.Minute
	lags := s.furthest.at < s.at-late.Microseconds()/2
	byNumber := func(own, furthest, lastAbsent uint64) bool {
		if lags && lastAbsent >= furthest+backlogRows {
			own += batchRows
		}
		return furthest > own
	}
	switch {
	case r.is(logged):
		return byNumber(r.seq, s.furthest.seq, s.lastAbsent.seq)
	case r.serial != 0:
		return byNumber(r.serial, s.furthest.serial, s.lastAbsent.serial)
	case r.at == 0:
		return true // nothing can show it
	case lags && s.lastAbsent.at > s.furthest.at+late.Microseconds()/2:
		return s.furthest.at > r.at+batchTime.Microseconds()
	}
	return s.furthest.at > r.at
}

// showsKeptRows reports whether the relay leaves delivered rows as they are. Those of a worker that has stopped before
// it could delete them are few, and the last that it sent.
func (s *survey) showsKeptRows() bool {
	return s.stayed > s.gone || s.stayed > 0 && s.newestRecord-s.oldestStayed > longestTransaction.Microseconds()
}

// takeSurvey also learns the routes, and whether other tables use the same ids.
func (j *judge) takeSurvey(ctx context.Context, now time.Time) error {
	shared := j.sharedIDs
	s := survey{at: now.UnixMicro(), lowestSerial: math.MaxUint64, oldestStayed: math.MaxInt64}
	err := j.ledger.each(ctx, j.heldScan, func(e *event) error {
		if !e.hasRow {
			s.gone += int64(count(j.tableOnly && len(e.records) > 0 && j.inPeriod(e.records[0].at)))
			return nil
		}
		j.noticeSharedID(e)
		if own := j.recordsOf(e); len(own) > 0 {
			p := j.topics.partitions[own[0].partition]
			p.furthest.extend(&e.row)
			j.routes.learn(e.row.route, p.topic)
			s.addDelivered(e, own[0])
		} else if !e.row.is(outside) && e.row.told != Missing && e.row.told != Unknown {
			s.addAbsent(&e.row)
		}
		return nil
	})
	if err == nil && j.sharedIDs != shared {
		j.routes.forget()
		return j.takeSurvey(ctx, now) // it has taken other tables' records for this one's
	}
	j.survey = s
	return err
}

func (s *survey) addDelivered(e *event, first record) {
	r := &e.row
	s.furthest.extend(r)
	s.oldest = min(cmp.Or(s.oldest, r.at), cmp.Or(r.at, s.oldest))
	s.newestRecord = max(s.newestRecord, first.at)
	if e.held {
		s.stayed++
		s.oldestStayed = min(s.oldestStayed, first.at)
	} else {
		s.gone++
	}
}

func (s *survey) addAbsent(r *row) {
	s.lastAbsent.extend(r)
	if r.due <= s.at {
		s.suspects++
		s.lowestSerial = min(s.lowestSerial, r.serial)
	} else if r.is(unproven) {
		s.awaited = max(s.awaited, r.due)
	}
}

// noticeSharedID looks for records of different events with one id.
func (j *judge) noticeSharedID(e *event) {
	if len(e.records) < 2 || e.row.is(reused) {
		return
	}
	first := e.records[0]
	j.sharedIDs = j.sharedIDs || slices.ContainsFunc(e.records, func(r record) bool {
		return r.key != first.key || r.content != first.content
	})
}

// recordsOf returns the records of an event's row, the first to arrive first. It reorders e.records.
func (j *judge) recordsOf(e *event) []record {
	own := e.records
	if j.sharedIDs && e.row.content != 0 && !e.row.is(reused) {
		n := 0
		for i, r := range own {
			if r.content == e.row.content {
				own[n], own[i] = r, own[n]
				n++
			}
		}
		own = own[:n]
	}
	for i, r := range own {
		if first := own[0]; r.partition == first.partition && r.offset < first.offset ||
			r.partition != first.partition && r.at < first.at {
			own[0], own[i] = r, first
		}
	}
	return own
}
