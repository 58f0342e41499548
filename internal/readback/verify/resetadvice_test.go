//tier:long

package verify_test

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// The new transactions reuse exactly the GTIDs of the checkpoint, so the position alone looks caught up.
func TestAResetHaltsARunToTheEndAndItsAdviceFindsDeletedRows(t *testing.T) {
	t.Parallel()
	s := started(t, setup{mysql: sandbox.RunMySQL(t, sandbox.MySQLOptions{})})
	s.insert(3, "a")
	s.relay()
	s.sql(s.mysql.ResetSQL())
	s.insert(1, "a")
	s.insert(2, "a")
	s.sql("DELETE FROM outbox WHERE id = 1")
	s.prints(3, "but are still in a binlog with: outbox-relay verify --strict --config ",
		"run", "--until-caught-up")
	s.run(0, "checkpoint", "reset")
	s.run(0, "run", "--until-caught-up", "--set", "source.start=snapshot")
	s.verify(1, "2 delivered, 1:missing", "--strict")
	s.verify(1, "2 delivered, 1:missing") // the topic shows that this was no first start
}
