//tier:long

package e2e_test

import (
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
)

func TestARuleFollowsATableOutOfAPatternBeforeTheRenameIsRead(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		patternStays, stopped bool
		from                  string
		site                  e2e.SiteOptions
	}{
		"replaced at a reload": {},
		"replaced at a start":  {stopped: true, from: " from: latest,", site: e2e.SiteOptions{ExactlyOnce: true}},
		"added at a reload":    {patternStays: true},
		"added at a start":     {patternStays: true, stopped: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRenameSite(t, c.site, false, "first%")
			s.exec("CREATE TABLE first2 LIKE first; ALTER TABLE first2 AUTO_INCREMENT = 500")
			pattern := regexp.MustCompile(`.*\.first%.*\n`).FindString(configOf(t, s.relay))
			rules := strings.Replace(pattern, ".first%,", ".second,"+c.from, 1)
			if c.patternStays {
				rules += pattern
			}

			if c.stopped {
				stop(t, s.relay)
			} else {
				commandSays(t, s.relay, 0, "", "pause")
			}
			s.write("first", "b")
			s.exec("RENAME TABLE first TO second")
			s.write("second", "c")
			if c.stopped {
				s.restart(pattern, rules)
			} else {
				s.reload(pattern, rules)
				commandSays(t, s.relay, 0, "", "check")
				commandSays(t, s.relay, 0, "", "resume")
			}
			s.expect("a", "b", "c")

			s.write("first2", "d")
			if c.patternStays {
				s.expect("a", "b", "c", "d")
			} else {
				left := onlyProblem(t, s.relay, problem.TableRenamed)
				expectWords(t, left, ".first2 has no rule")
				commandSays(t, s.relay, 0, "dismissed", "dismiss", left.ID)
			}
			s.expectAllWell("second")
		})
	}
}
