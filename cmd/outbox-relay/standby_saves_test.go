package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

func TestWhenStatusNamesAnotherInstance(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		savedBy string
		cause   status.Cause
		leads   bool
		want    string
	}{
		"standby":           {savedBy: "other/7", want: "other/7"},
		"unfit standby":     {savedBy: "other/7", cause: status.CauseConfig, want: "other/7"},
		"control character": {savedBy: "\x1b[2J/7", want: `\x1b[2J/7`},
		"its own save":      {savedBy: "here/1"},
		"a command's save":  {savedBy: "switch-mode"},
		"MySQL is down":     {savedBy: "here/7", cause: status.CauseLock},
		"halted leader":     {savedBy: "here/7", cause: status.CauseHalted, leads: true},
	} {
		s := status.Status{Name: "r", Instance: "here/1", Role: status.RoleStandby, Cause: c.cause, LeaseHeld: c.leads}
		s.Checkpoint.Location = filepath.Join(t.TempDir(), "checkpoint")
		saved := &checkpoint.Checkpoint{Name: "r", GTIDSet: new(gtid.Set), Instance: c.savedBy, Time: time.Now()}
		encoded, err := checkpoint.Marshal(saved)
		sandbox.Require(t, err)
		sandbox.Require(t, os.WriteFile(s.Checkpoint.Location, encoded, 0o600))

		var out strings.Builder
		sandbox.Require(t, (&cli{out: &out}).printSources(&config.Config{Name: "r"}, []status.Status{s}))
		_, rest, _ := strings.Cut(out.String(), "last saved by ")
		if got, _, _ := strings.Cut(rest, ","); got != c.want {
			t.Errorf("%s: status names %q, want %q", name, got, c.want)
		}
	}
}
