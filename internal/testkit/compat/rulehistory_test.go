package compat

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// 0.3.0 stores no history of the rules. An upgrade from it is no first start, and repeats none of the earlier rows.
func TestARuleChangeBeforeAnUpgradeRepeatsNoRow(t *testing.T) {
	t.Parallel()
	need(t, third)
	for _, mode := range []string{"binlog", "poll"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s := newMarkingSite(t, mode)
			first := "--set=tables.0.topic=" + sandbox.SharedKafka(t).NewTopic(t, 1, nil)
			last := "--set=tables.0.topic=" + s.topic
			for i, step := range []struct {
				*build

				topic string
			}{{third, first}, {third, last}, {current, last}} {
				address, stop := s.start(step.build, append([]string{step.topic}, auditOn...)...)
				s.awaitAudited(address, i)
				s.insert(fmt.Sprintf(`('a', 'Placed', '%d')`, i+1))
				s.awaitMarked()
				if status := s.awaitAuditedToNow(address, i+1); len(status.PossibleLosses) > 0 || status.Audit.Unknown > 0 {
					t.Errorf("in step %d, %s reports %q", i+1, step.name, status.Warnings)
				}
				stop()
			}
			cmd := exec.CommandContext(t.Context(), current.binary, "verify", "--where=id > 0", "--repair", "--yes", "--json")
			cmd.Dir, cmd.Env = s.dir, []string{}
			out, _ := cmd.Output()
			var report struct{ Counts map[string]int }
			must(t, json.Unmarshal(out, &report))
			if code := cmd.ProcessState.ExitCode(); code != 6 || report.Counts["before_history"] != 1 {
				t.Errorf("verify exits %d: %s", code, out)
			}
			s.wantRecords("a=2 a=3")
		})
	}
}
