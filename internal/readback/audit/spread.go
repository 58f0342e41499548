package audit

import "time"

// A pass reads the rows of a whole delay, and then has to wait for the delay's end. Read at full speed, they would take
// a processor from the relay and one from MySQL, and the rows that are published meanwhile would be late. So a pass
// spends a part of that wait between its rows.

const (
	// A pass rests for restTime after each workTime.
	workTime, restTime = 500 * time.Microsecond, 2 * time.Millisecond
	// clockRows is how many rows share one look at the clock.
	clockRows = 16
)

// spreader decides when a pass rests. The zero value never does.
type spreader struct {
	until   time.Time // after which the remaining rows are read at full speed
	resumed time.Time // the end of the last rest
	rows    int
}

// newSpreader uses the first half of a pass's delay, and leaves the other half for what remains. A pass that is behind
// has no delay left, and so never rests.
func newSpreader(began time.Time, delay time.Duration) spreader {
	return spreader{until: began.Add(delay / 2)}
}

func (s *spreader) restsAt(now time.Time) bool {
	return now.Before(s.until) && now.Sub(s.resumed) >= workTime
}

// afterRow blocks for restTime if a rest is due. No statement may be open.
func (s *spreader) afterRow() {
	s.rows++
	if s.rows%clockRows == 0 && s.restsAt(time.Now()) {
		time.Sleep(restTime)
		s.resumed = time.Now()
	}
}
