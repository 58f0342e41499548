package audit

import "time"

// maxReconnect is the longest wait after a pass that could not connect. Such a pass costs the servers little.
const maxReconnect = 3 * time.Second

// stage is how far a pass has come.
type stage int

const (
	reachingMySQL stage = iota
	beginning
	reachingKafka
	reading
	judging
)

// retryLimit returns the longest wait after a failure in this stage.
func (s stage) retryLimit() time.Duration {
	if s == reachingMySQL || s == reachingKafka {
		return maxReconnect
	}
	return maxRetry
}

// enter begins a stage, and withdraws the error of an earlier one: the end of the pass may be a whole delay away.
func (a *Auditor) enter(s stage) {
	a.stage = s
	if s > a.failedIn {
		a.update(func() { a.err = nil })
	}
}
