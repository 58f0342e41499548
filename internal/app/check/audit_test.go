package check

import (
	"io"
	"testing"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/problem/checks"
)

func TestAnAuditThatCannotReadFailsOnlyIfACleanupWaits(t *testing.T) {
	for _, c := range []struct {
		mode, action string
		retention    time.Duration
		want         checks.State
	}{
		{config.ModeBinlog, "", 0, checks.Unknown},
		{config.ModeBinlog, config.ActionMark, 0, checks.Unknown},
		{config.ModeBinlog, config.ActionMark, time.Hour, checks.Failed},
		{config.ModeBinlog, config.ActionDelete, 0, checks.Failed},
		{config.ModeBinlog, config.ActionDelete, time.Hour, checks.Failed},
		{config.ModePoll, config.ActionMark, time.Hour, checks.Failed},
		{config.ModePoll, config.ActionDelete, 0, checks.Unknown},
	} {
		cfg := config.Default()
		cfg.Audit.Enabled, cfg.Source.Mode = true, c.mode
		cfg.Tables = []config.Table{{AfterPublish: config.AfterPublish{Action: c.action, Retention: c.retention}}}

		if got := unreadable(cfg, "reading", io.EOF).State; got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
