package afterpublish

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
)

func TestDrainGivesUpWhileMarkingIsNotAllowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		never := func() bool { return false }
		m := must(New(options(), &checkpoint.Checkpoint{GTIDSet: &gtid.Set{}}))
		m.Connected(mysqlconn.Login{}, &gtid.Set{})
		if err := m.Drain(t.Context(), never); err != nil {
			t.Errorf("with nothing to mark: %v", err)
		}
		save(m, set("1"))
		if err := m.Drain(t.Context(), never); !strings.Contains(fmt.Sprint(err), "leader lease") {
			t.Errorf("with a transaction to mark: %v", err)
		}
	})
}
