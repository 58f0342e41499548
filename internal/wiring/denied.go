package wiring

import "time"

// DeniedError is an error of Options.Probe which means that the brokers respond, but refuse what the relay needs. A
// standby does not test that at every heartbeat, so its offer to take over can outlast a denial that affects it too.
type DeniedError struct {
	Err error
	// TestedEvery is the time between two of a standby's tests.
	TestedEvery time.Duration
}

func (e DeniedError) Error() string { return e.Err.Error() }
func (e DeniedError) Unwrap() error { return e.Err }
