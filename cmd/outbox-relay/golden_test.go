package main

import (
	"io"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	golden.Check(t, "10 Complete outputs; the later sections show only the headline and the problems",
		func(s *golden.Section) {
			s.Print = func(w io.Writer, st *status.Status) {
				if err := printStatus(w, st, time.Now()); err != nil {
					t.Error(err)
				}
			}

			s.Sample("Healthy", func(*golden.Trouble) {})
			s.Sample("A standby", func(tr *golden.Trouble) { tr.Lease = lease.State{Other: true} })
			s.Sample("Halted", func(tr *golden.Trouble) {
				server := golden.Server()
				server.Purged, server.Executed = golden.Transactions(1, 5400), golden.Transactions(1, 6000)
				tr.SourceErr = binlog.PurgedGap(server, tr.Stored.GTIDSet)
			})
		})
}
