package e2e_test

import "testing"

func TestTheAgedSiteCountsAWholeComparison(t *testing.T) {
	t.Parallel()
	const rows = 23_000
	s := newAgedSite(t, agedOptions{})
	s.writeOlder(rows / 10)
	s.writeDay(rows)
	s.publish()
	size := s.total()

	c, _ := s.run(0, "verify")
	t.Logf("%+v of %+v", c, size)
	if c.fetched < size.produced*9/10 || c.dumped < size.logged*9/10 || c.examined < rows || c.logins == 0 {
		t.Errorf("verify read everything, but cost only %+v of %+v", c, size)
	}
}
