package app

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/table/outbox"
)

// The search for rows that polling would not see covers at most so much of the past, and takes at most so long.
const switchLookBack, switchPatience = 7 * 24 * time.Hour, 20 * time.Second

// refuseVanishedRows fails if the binlog shows that the application deletes rows before polling could see them.
func (s ModeSwitch) refuseVanishedRows(ctx context.Context) error {
	rules := setup.MarkRules(s.Config)
	lasting := func(t *event.Table) bool {
		p, _ := rules.PolicyOf(catalog.TableName{Schema: t.Schema, Name: t.Name}, t.FoldCase)
		return p.Action != outbox.Delete && (p.Retention == 0 || p.Retention >= time.Minute)
	}
	since := time.Now().Add(-switchLookBack)
	if s.DeletesStopped.After(since) {
		since = s.DeletesStopped
	}
	found, err := check.FindVanished(ctx, setup.InMode(s.Config, config.ModeBinlog), since, switchPatience, lasting)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case found.Rows > 0:
		return vanishedError(&found)
	case err != nil:
		s.Log.Warn("cannot tell whether the application deletes rows at once; polling never sees such rows",
			"err", err.Error())
	}
	return nil
}

func vanishedError(found *poll.Vanished) error {
	stopped := found.At.Truncate(time.Second).Add(time.Second).UTC().Format(time.RFC3339)
	var publisher string
	if found.Committed { // the binlog does not say who deleted them
		publisher = " (if they were deleted after publishing, by a stopped worker or an earlier after_publish.action: " +
			"delete, that flag is all you need)"
	}
	return fmt.Errorf("%s; the mode is unchanged. Stay in binlog mode, which publishes them, or remove that DELETE "+
		"and let after_publish delete the rows. Then repeat with --deletes-stopped and the time of that change, "+
		"such as --deletes-stopped=%s%s", found, stopped, publisher)
}
