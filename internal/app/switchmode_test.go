package app

import (
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/poll"
)

func TestASwitchSaysThatTheAuditKeepsPublishedRowsPending(t *testing.T) {
	t.Parallel()
	for _, audited := range []bool{false, true} {
		cfg := config.Config{Tables: make([]config.Table, 1)}
		cfg.Audit.Enabled, cfg.Tables[0].AfterPublish.Action = audited, config.ActionDelete
		err := ModeSwitch{Config: &cfg}.refusePending(new(poll.UnmarkedError))
		if strings.Contains(err.Error(), "audit") != audited {
			t.Errorf("with audit.enabled %t: %v", audited, err)
		}
	}
}
