package fix

import (
	"testing"
	"testing/synctest"

	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

// checkingRelay is a Relay that never finishes checking for some problems.
type checkingRelay struct {
	Relay

	codes []problem.Code
}

func (r checkingRelay) Status() (*status.Status, error) {
	return &status.Status{Role: status.RoleActive, Ready: true, Checking: r.codes}, nil
}

func TestFixWaitsOnlyForTheCountOfDeadLetters(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		checking []problem.Code
		waits    bool
	}{
		"leftover rows": {[]problem.Code{problem.RowsPending}, false},
		"dead letters":  {[]problem.Code{problem.RowsPending, problem.DeadLetters}, true},
		"nothing known": {nil, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			j := &Job{Config: new(config.Config), Relay: checkingRelay{codes: c.checking}}
			if _, err := j.awaitCountedStatus(t.Context()); (err != nil) != c.waits {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
