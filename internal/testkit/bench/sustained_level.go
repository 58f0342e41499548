package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

// This file decides whether a rate was kept, and which one to try next.

const (
	// levelWindow spans two passes of the audit, which releases its rows all at once.
	levelWindow     = 2 * shortDelay
	shortestAttempt = 3*levelWindow + 2*shortDelay
	// mostGrowth is the part of the new rows by which a level backlog may seem to grow.
	mostGrowth = 0.03

	lowestRate = 100
	// The search widens by rateStep, and ends when a kept and a failed rate differ by at most ratePrecision.
	rateStep, ratePrecision = 1.25, 1.06
)

// stage is what a row has been through.
type stage int

const (
	written stage = iota
	published
	audited
	deleted
)

// backlogs names what grows if a stage is too slow.
var backlogs = [...]string{"the writer's backlog", "the lag", "the audit's backlog", "the table"}

// reading is the state of an attempt at one time.
type reading struct {
	at   time.Duration
	rows [len(backlogs)]int64 // by stage; one that a contestant lacks has the rows of the stage before
	lag  time.Duration        // since the commit of the oldest row that Kafka lacks
	cpu  spent

	pagesRead, pagesWritten int64 // by InnoDB
}

// attempt is a time of writing at one rate.
type attempt struct {
	rate      int
	retention time.Duration
	before    reading // the counters at its start
	readings  []reading
}

// settling is how long it takes until rows are deleted as they come.
func (a *attempt) settling() time.Duration { return a.retention + levelWindow }

// settled returns the reading at that time, or the first if the attempt has not got so far.
func (a *attempt) settled() reading {
	return a.readings[max(slices.IndexFunc(a.readings, func(r reading) bool { return r.at >= a.settling() }), 0)]
}

// behind returns how many seconds of rows are due, and have not reached a stage.
func (a *attempt) behind(r reading, s stage) float64 {
	return r.at.Seconds() - float64(r.rows[s])/float64(a.rate)
}

func (a *attempt) last() reading { return a.readings[len(a.readings)-1] }

// overrun names a backlog that is so long that the attempt can end, or returns "".
func (a *attempt) overrun() string {
	limits := [len(backlogs)]time.Duration{a.retention / 2, a.retention, 4 * a.retention, 4 * a.retention}
	for s, most := range limits {
		if a.behind(a.last(), stage(s)) > most.Seconds() {
			return backlogs[s]
		}
	}
	return ""
}

// growing names the first backlog that is not level, or returns "". It compares the first window with the last.
func (a *attempt) growing() string {
	if name := a.overrun(); name != "" {
		return name
	}

	settling, late := a.settling(), a.last().at-levelWindow
	for s, name := range backlogs {
		growth := a.leastBehind(stage(s), late) - a.leastBehind(stage(s), settling)
		if growth > mostGrowth*(late-settling).Seconds() {
			return name
		}
	}
	return ""
}

// leastBehind returns the lowest backlog in a window. The audit's backlog and the table rise and fall with each pass,
// so their mean would depend on where the window cuts the passes: by up to 0.4 seconds, if those take six.
func (a *attempt) leastBehind(s stage, from time.Duration) float64 {
	least := math.Inf(1)
	for _, r := range a.readings {
		if r.at > from && r.at <= from+levelWindow {
			least = min(least, a.behind(r, s))
		}
	}
	return least
}

// rowCost is what each written row has cost.
type rowCost struct {
	program, mysql, servers float64 // µs of CPU time
	pagesRead, pagesWritten float64
}

// costPerRow counts from the end of the settling.
func (a *attempt) costPerRow() rowCost {
	from, to := a.settled(), a.last()
	perRow := func(n int64) float64 { return float64(n) / float64(to.rows[written]-from.rows[written]) }
	return rowCost{
		program:      perRow((to.cpu.program - from.cpu.program).Microseconds()),
		mysql:        perRow((to.cpu.mysql - from.cpu.mysql).Microseconds()),
		servers:      perRow((to.cpu.servers - from.cpu.servers).Microseconds()),
		pagesRead:    perRow(to.pagesRead - from.pagesRead),
		pagesWritten: perRow(to.pagesWritten - from.pagesWritten),
	}
}

func (a *attempt) String() string {
	return fmt.Sprintf("at %d rows/s %s grows; µs of CPU per row: %+v",
		a.rate, cmp.Or(a.growing(), "nothing"), a.costPerRow())
}

func (c rowCost) String() string {
	return fmt.Sprintf("%.1f its own, %.1f MySQL, %.1f Kafka", c.program, c.mysql, c.servers-c.mysql)
}

// series has the greatest values of each second of an attempt.
type series struct {
	Rate      int     `json:"rate"`
	Rows      []int64 `json:"rows"` // in the table
	LagMillis []int64 `json:"lagMillis"`
}

func (a *attempt) series() series {
	seconds := int(a.last().at.Seconds())
	s := series{Rate: a.rate, Rows: make([]int64, seconds), LagMillis: make([]int64, seconds)}
	for _, r := range a.readings {
		if i := int(r.at.Seconds()); i < seconds {
			s.Rows[i] = max(s.Rows[i], r.rows[written]-r.rows[deleted])
			s.LagMillis[i] = max(s.LagMillis[i], r.lag.Milliseconds())
		}
	}
	return s
}

// rateSearch closes in on the highest rate that is kept.
type rateSearch struct {
	first  *attempt // at the rate that all contestants begin with
	best   *attempt // nil until a rate was kept
	failed int      // the lowest rate that was not; 0 until there is one
}

func (s *rateSearch) note(a *attempt) {
	s.first = cmp.Or(s.first, a)
	if a.growing() == "" {
		s.best = a
	} else {
		s.failed = a.rate
	}
}

// next returns 0 at the end.
func (s *rateSearch) next() int {
	switch {
	case s.failed == 0:
		return int(float64(s.best.rate) * rateStep)
	case s.best == nil && s.failed > lowestRate:
		return int(float64(s.failed) / rateStep)
	case s.best == nil, float64(s.failed) <= float64(s.best.rate)*ratePrecision:
		return 0
	}
	return int(math.Sqrt(float64(s.best.rate * s.failed)))
}

// kept returns the highest rate so far, or 0.
func (s *rateSearch) kept() int {
	if s.best == nil {
		return 0
	}
	return s.best.rate
}

// searchInTurns finds the rates of some contestants. Each makes one attempt at a time, so that a change of the
// machine's speed meets all alike. If fixed is set, each tries only the first rate.
func searchInTurns(
	contestants, first int, fixed bool, try func(contestant, rate int) (*attempt, error),
) ([]*rateSearch, error) {
	searches := make([]*rateSearch, contestants)
	for i := range searches {
		searches[i] = &rateSearch{}
	}

	rates := slices.Repeat([]int{first}, contestants)
	for slices.Max(rates) > 0 {
		for i, rate := range rates {
			if rate == 0 {
				continue
			}
			a, err := try(i, rate)
			if err != nil {
				return nil, err
			}
			searches[i].note(a)
			rates[i] = searches[i].next()
		}
		if fixed {
			break
		}
	}
	return searches, nil
}
