package audit

import "time"

// maxReconnectDelay is the longest wait after a pass that could not connect. Such a pass costs the servers little.
const maxReconnectDelay = 3 * time.Second

// stage is how far a pass has come.
type stage int

const (
	stageConnectMySQL stage = iota
	stageInit
	stageConnectKafka
	stageRead
	stageCompare
)

// retryLimit returns the longest wait after a failure in this stage.
func (s stage) retryLimit() time.Duration {
	if s == stageConnectMySQL || s == stageConnectKafka {
		return maxReconnectDelay
	}
	return maxRetryDelay
}

// enterStage begins a stage, and withdraws the error of an earlier one: the end of the pass may be a whole delay away.
func (a *Auditor) enterStage(s stage) {
	a.stage = s
	if s > a.failedStage {
		a.withLock(func() { a.err = nil })
	}
}
