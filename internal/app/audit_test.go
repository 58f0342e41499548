package app

import (
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/table/poll"
)

func TestMovingARuleAheadOfAPatternChangesItsRoute(t *testing.T) {
	t.Parallel()
	route := func(names ...string) string {
		var cfg config.Config
		for _, name := range names {
			cfg.Tables = append(cfg.Tables, config.Table{Table: config.TableName{Schema: "a", Table: name}})
		}
		return fingerprints(&cfg)["a.outbox"].Route
	}
	for other, overlaps := range map[string]bool{"out%": true, "in%": false, "inbox": false} {
		if changed := route("outbox", other) != route(other, "outbox"); changed != overlaps {
			t.Errorf("swapping outbox and %s changes its route: %t", other, changed)
		}
	}
}

func TestTheTimestampOfALaterRuleDatesItsTable(t *testing.T) {
	t.Parallel()
	name := config.TableName{Schema: "a", Table: "b"}
	cfg := config.Config{Tables: []config.Table{{Table: name}, {Table: name, Timestamp: "{at}"}}}
	if got := outboxTable(&cfg, binlog.TableName{Schema: "a", Name: "b"}, false).Timestamp; got != "at" {
		t.Errorf("the table's timestamp is %q", got)
	}
}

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
