package app

import (
	"io/fs"
	"syscall"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/golden"
)

// inactiveRelay has never become active.
type inactiveRelay struct{ engine }

func (inactiveRelay) Status() status.Status {
	return status.Status{Name: "orders", Role: status.RoleStandby}
}

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	golden.Check(t, "46 One of several sources", func(s *golden.Section) {
		s.Sample("The source has failed", func(tr *golden.Trouble) {
			failure := &fs.PathError{Op: "open", Path: "/run/secrets/mysql", Err: syscall.EACCES}
			r := bareRunner()
			r.relay = inactiveRelay{}
			r.failure.Store(new(error(failure)))
			tr.Status = r.Status
		})
	})
}
