package compat

import (
	"testing"

	"outbox-relay/internal/status"
)

func TestARollbackContinuesFromACheckpointWithUpdatedRows(t *testing.T) {
	t.Parallel()
	need(t, latest)
	s := newMarkingSite(t, "binlog")
	s.insert(`('a', 'Placed', '1')`)
	address, stop := s.start(current)
	s.awaitMarked()
	s.sql("UPDATE outbox SET id = 7")
	s.awaitStatus(address, "the warning", func(status status.Status) bool { return len(status.UpdatedRows) == 1 })
	stop()
	s.insert(`('a', 'Placed', '2')`)
	_, stop = s.start(latest)
	s.awaitMarked()
	stop()
	s.wantRecords("a=1 a=2")
}
