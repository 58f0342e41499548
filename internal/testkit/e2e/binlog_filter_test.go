package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func TestRemovingAFilterAndRestartingDoesNotHideTheDroppedRows(t *testing.T) {
	t.Parallel()
	primary, replica := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	if err := replica.Follow(t.Context(), primary); err != nil {
		t.Fatal(err)
	}
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprint("exactly-once ", exactlyOnce), func(t *testing.T) {
			ctx := testContext(t)
			s := site(t, e2e.SiteOptions{MySQL: primary, Source: replica.Addr(), ExactlyOnce: exactlyOnce})
			ignore := func(database string) { // once the replica has caught up
				t.Helper()
				executed, err := s.Executed(ctx)
				if err == nil {
					err = replica.WaitExecuted(ctx, executed.String())
				}
				if err == nil {
					err = replica.Exec(ctx, "STOP REPLICA SQL_THREAD",
						"CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = ("+database+")", "START REPLICA SQL_THREAD")
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			ignore("")
			r := start(t, s, e2e.RelayOptions{})
			waitActive(t, r)
			ignore(s.Database())
			insert(t, s, e2e.Row{Kind: "order", Key: "filtered"})
			var command string
			halted := func(st status.Status) bool {
				if st.Halt == nil {
					return false
				}
				command = st.Halt.Command
				return st.Halt.Reason == "filtered" && !st.Ready
			}
			waitStatus(t, r, "the halt", halted)
			stop(t, r)

			ignore("")
			r = start(t, s, e2e.RelayOptions{})
			waitStatus(t, r, "the halt with its command", func(st status.Status) bool { return halted(st) && command != "" })
			insert(t, s, e2e.Row{Kind: "order", Key: "later"})
			if out, err := r.Command(ctx, strings.Fields(command)[1:]...); err != nil || out.Code != 0 {
				t.Fatalf("%s: %+v, %v", command, out, err)
			}
			waitRelayed(t, s, r)
			if got, _ := deliveries(t, s); len(got) != 1 || got["later"] != 1 {
				t.Errorf("published %v, want only the later row", got)
			}
		})
	}
}
