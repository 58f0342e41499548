package e2e

import "time"

// CPUTime returns the user and system time of a relay that has exited.
func (r *Relay) CPUTime() time.Duration {
	return r.Cmd.ProcessState.UserTime() + r.Cmd.ProcessState.SystemTime()
}
