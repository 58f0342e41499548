//tier:long

package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
)

// renameBehindView lets the application keep writing to the old name.
const renameBehindView = "RENAME TABLE first TO second; CREATE VIEW first AS SELECT * FROM second"

func TestAViewUnderTheOldNameDoesNotStopARunningRelay(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first")
		s.expectVerified(1)
		s.exec(renameBehindView)
		s.write("first", "b")
		waitStatus(t, s.relay, "it has noticed the view", func(st status.Status) bool {
			return strings.Contains(strings.Join(st.Warnings, " "), "is a view")
		})
		s.write("other", "x")
		s.expect("a", "x")
		s.audited()
		if !polls {
			onlyProblem(t, s.relay, problem.TableRenamed)
		}

		s.reload(".first,", ".second,")
		s.write("first", "c")
		s.expect("a", "x", "b", "c")
		s.expectAllWell("second")
	})
}

func TestAViewUnderTheOldNameDoesNotStopARelayThatStartsWithTheNewName(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first")
		stop(t, s.relay)
		s.write("first", "b")
		s.exec(renameBehindView)
		s.write("first", "c")
		s.restart(".first,", ".second,")
		s.expect("a", "b", "c")
		s.expectAllWell("second")
	})
}

func TestAViewUnderTheOldNameDoesNotStopARelayThatStartsWithTheOldName(t *testing.T) {
	t.Parallel()
	s := newRenameSiteWith(t, e2e.SiteOptions{}, false, "first", markingRule)
	stop(t, s.relay)
	s.write("first", "b")
	s.exec(renameBehindView)
	s.write("first", "c")
	s.write("other", "x")
	s.run() // the rename is unread
	s.expect("a", "b", "x")

	stop(t, s.relay)
	s.write("other", "y")
	s.run() // the rename is before the checkpoint
	s.expect("a", "b", "x", "y")
	standby := start(t, s.Site, s.options)
	if st := settled(t, standby); !st.Ready {
		t.Errorf("the standby is not ready: %s", st.Reason)
	}
	stop(t, standby)

	s.reload(".first,", ".second,")
	s.expect("a", "b", "x", "y", "c")
	s.expectAllWell("second")
}
