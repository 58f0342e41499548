package status

// Cause classifies why a relay is not ready.
type Cause string

const (
	CauseStarting   Cause = "starting"
	CauseLock       Cause = "lock" // the leader lease cannot be requested
	CauseHalted     Cause = "halted"
	CausePaused     Cause = "paused"
	CauseSource     Cause = "source"
	CauseKafka      Cause = "kafka"
	CauseTopic      Cause = "topic"
	CauseStuck      Cause = "stuck"
	CauseCheckpoint Cause = "checkpoint"
	CauseConfig     Cause = "config" // a standby could not publish with its configuration
	CauseName       Cause = "name"   // the leader is another relay with the same name
	CauseFrozen     Cause = "frozen" // the watchdog has given the relay up
	CauseFailed     Cause = "failed" // the relay has failed, and will be restarted soon
)
