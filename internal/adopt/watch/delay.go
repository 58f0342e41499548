package watch

import (
	"context"
	"time"
)

// Kafka stores when a record arrived only if its topic uses LogAppendTime. Otherwise the publisher chooses the
// timestamp, and many copy it from the row, as outbox-relay does with the commit time. Subtracting the two times would
// then show no delay for an event that was hours late. This file measures a delay only where the timestamp is
// recognizably later than the row. A row is also late if watch itself saw it wait too long.

// measure counts the delay of a row's first record, if it is known which that is, and reports a row that was late.
func (v *verdict) measure(ctx context.Context, e *event) error {
	r, first := e.row, e.own[0]
	var delay time.Duration
	if r.at != 0 && first.at > 0 && !e.shared() {
		delay = time.Duration(max(first.at-r.at, 0)) * time.Microsecond
		if first.appended || delay > copyTolerance(r, first) {
			v.totals.DelayChecked++
			v.delays.add(delay)
			if v.Metrics != nil {
				v.Metrics.delay.Observe(delay.Seconds())
			}
		} else {
			v.totals.copiedTimes++
			delay = 0
		}
	}

	var detail string
	switch {
	case delay > v.Late:
		detail = "it arrived after " + delay.Round(time.Millisecond).String()
	case r.told != none:
		detail = "it has arrived"
	case first.absentAt > r.due && !e.shared():
		waited := time.Duration(first.absentAt-r.due)*time.Microsecond + v.Late
		detail = "it arrived after more than " + waited.Truncate(time.Millisecond).String()
	default:
		return nil
	}
	v.totals.Late++
	return v.find(ctx, Late, r, &first, detail)
}

// copyTolerance returns how much later than a row's time a timestamp may be if the publisher has copied it from the row
// or from the commit. Either time may be rounded to seconds, and the time column of a row precedes its commit.
func copyTolerance(r *row, first record) time.Duration {
	if second := time.Second.Microseconds(); !r.is(logged) || r.at%second == 0 || first.at%second == 0 {
		return time.Second
	}
	return time.Millisecond // the precision of a timestamp
}
