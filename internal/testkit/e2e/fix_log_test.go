package e2e_test

import (
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
)

var readsLikeALoss = regexp.MustCompile(`.*(skipped|gave up|drop |discarded by|outbox-relay dismiss).*`)

// expectRepairInLog checks that the log tells one problem from start to end, and returns the lines that report a loss.
func (s fixSite) expectRepairInLog(p problem.Problem, counts string) (losses []string) {
	s.t.Helper()
	log, named := s.relay.Log(), `" problem=`+p.ID+" code="+string(p.Code)
	lines := []string{"problem opened" + named, "repair started" + named, "problem resolved" + named + counts}
	for _, line := range lines {
		if n := strings.Count(log, line); n != 1 {
			s.t.Errorf("the log has %d lines with %s", n, line)
		}
	}
	return readsLikeALoss.FindAllString(log, -1)
}

//tier:long
func TestTheLogReportsOnlyDiscardedRowsAsLost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		bad, corrected string
		code           problem.Code
		flags          []string
		counts, named  string // named is the id of the only row that the log may report as lost
	}{
		"a repaired typo": {"'x', NULL", "n > 0", problem.TopicStalled, nil, " published=3 discarded=0", ""},
		"a typo with one discarded row": {
			"'x', NULL", "n <> 2", problem.TopicStalled, []string{"--give-up"}, " published=2 discarded=1", "2",
		},
		"repaired poison rows": {"'', '[1]'", "n > 0", problem.PoisonRow, nil, " published=3 discarded=0", ""},
		"poison rows of which one is discarded": {
			"'', '[1]'", "n <> 2", problem.PoisonRow, []string{"--give-up", "--all"}, " published=2 discarded=1", "2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newIncidentSite(t, false, serialKey)
			values := strings.ReplaceAll("(1, 1, 'v', ?), (2, 1, 'v', ?), (3, 1, 'v', ?)", "?", c.bad)
			s.exec("INSERT INTO events (n, k, v, typo, h) VALUES " + values)
			p := s.awaitStep(c.code, "--give-up")
			s.exec("UPDATE events SET typo = '', h = NULL WHERE " + c.corrected)
			s.fix(0, p.ID, append([]string{p.ID, "--yes"}, c.flags...)...)

			losses := strings.Join(s.expectRepairInLog(p, c.counts), "\n")
			var named string
			for _, match := range regexp.MustCompile(` id=(\d+)\b`).FindAllStringSubmatch(losses, -1) {
				named += match[1]
			}
			if named != c.named || c.named == "" && losses != "" {
				t.Errorf("the log reports these losses:\n%s", losses)
			}
		})
	}
}

//tier:long
func TestTheLogOfARepairedPurgeReportsNoLoss(t *testing.T) {
	t.Parallel()
	s, m := newPurgeSite(t, marks)
	p := s.whileStopped(m, rowsOf("bc"))
	s.fix(0, p.ID, p.ID, "--yes")

	if losses := s.expectRepairInLog(p, " published=2 discarded=0"); len(losses) > 0 {
		t.Errorf("the log reports these losses:\n%s", strings.Join(losses, "\n"))
	}
}
