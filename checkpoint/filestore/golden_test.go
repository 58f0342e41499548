package filestore

import (
	"io/fs"
	"syscall"
	"testing"

	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	store := &Store{path: "/var/lib/outbox-relay/orders.checkpoint", name: "orders"}
	golden.Check(t, "50 The file checkpoint store", func(s *golden.Section) {
		for _, cause := range []syscall.Errno{syscall.ENOSPC, syscall.EROFS, syscall.EACCES} {
			s.Sample("A save fails: "+cause.Error(), func(tr *golden.Trouble) {
				tr.SaveErr = store.failed("saving checkpoint", &fs.PathError{Op: "open", Path: store.path + ".tmp", Err: cause})
			})
		}
		s.Wording("checkpoint/filestore", "explainMissing")
	})
}
