package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestRedriveDeletesNoLaterRowThatReusesAnID(t *testing.T) {
	t.Parallel()
	s := newRedrivenSite(t, false, "n INT", redrivenDelete) // without a status, every row may be a failed one
	s.exec("INSERT INTO o (k, v) VALUES ('a', REPEAT('1', 5000)), ('b', '2')")
	s.await(redrivenIDs, "1")
	_, _, err := s.relay.Stop(testContext(t))
	sandbox.Require(t, err)
	s.redrive(0, "run redrive again to mark them", "--set=source.password=wrong")
	s.redrive(0, "1 row marked") // the control: a dead letter that is already redriven marks its own row
	s.exec("INSERT INTO o (id, k, v) VALUES (1, 'a', REPEAT('1', 5000))")
	s.redrive(0, "0 dead letters published")
	s.expect(redrivenIDs, "1")
}
