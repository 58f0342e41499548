package fleet

import (
	"io/fs"
	"syscall"
	"testing"

	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	golden.Check(t, "46 One of several sources", func(s *golden.Section) {
		s.Sample("The source has failed", func(tr *golden.Trouble) {
			failure := &fs.PathError{Op: "open", Path: "/run/secrets/mysql", Err: syscall.EACCES}
			tr.Status = (&Member{opts: Options{Name: "orders"}, failure: failure}).Status
		})
	})
}
