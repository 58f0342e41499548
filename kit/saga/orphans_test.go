package saga_test

import (
	"fmt"
	"testing"
	"time"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/saga"
)

func TestSagasOfARenamedOrchestratorAreCounted(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	orphans := func() string {
		counts, err := saga.Orphans(t.Context(), d.db, time.Minute)
		kittest.Must(t, err)
		return fmt.Sprint(counts)
	}
	wait := func(minutes int) {
		kittest.Exec(t, d.db, "UPDATE saga_barriers SET updated_at = updated_at - INTERVAL ? MINUTE", minutes)
		kittest.Exec(t, d.db, `UPDATE saga_instances
			SET updated_at = updated_at - INTERVAL ? MINUTE, deadline = deadline - INTERVAL ? MINUTE`, minutes, minutes)
	}
	d.start("ended")
	d.flush()
	d.replies = d.other().HandleReply
	d.start("replied 🎹")
	d.flush()
	d.start("silent")
	d.intercept()
	kittest.Equal(t, orphans(), "map[]")
	wait(2)
	kittest.Equal(t, orphans(), "map[test:1]")
	wait(60)
	kittest.Equal(t, orphans(), "map[test:2]")
	kittest.Equal(t, d.recover(), 2)
	kittest.Equal(t, orphans(), "map[]")

	_, err := saga.Orphans(t.Context(), d.db, 60)
	kittest.Refused(t, err, "at least 1s")
}
