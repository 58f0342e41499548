package audit

import "time"

// A pass of the audit goes through a fixed sequence of stages. The Auditor remembers the stage in which a pass failed,
// in order to decide how soon to retry, and when the error can be removed from the status.

// maxReconnectDelay is the longest wait after a pass that could not connect. It is short, because a failed connection
// puts little load on the servers.
const maxReconnectDelay = 3 * time.Second

// stage is how far a pass has come.
type stage int

const (
	stageConnectMySQL stage = iota
	stageInit               // storing where to start on the first run and in new tables
	stageConnectKafka
	stageRead    // reading the tables and the binlog
	stageCompare // waiting for audit.delay, and comparing the rows with Kafka
)

// retryLimit returns the longest wait after a failure in this stage.
func (s stage) retryLimit() time.Duration {
	if s == stageConnectMySQL || s == stageConnectKafka {
		return maxReconnectDelay
	}
	return maxRetryDelay
}

// enterStage records that the current pass has reached stage s. If the last failure was in an earlier stage, its cause
// is gone, so the error is cleared at once. Waiting for the end of the pass could take a whole audit.delay.
func (a *Auditor) enterStage(s stage) {
	a.stage = s
	if s > a.failedStage {
		a.withLock(func() { a.err = nil })
	}
}
