package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/timearg"
)

// runRewind runs "checkpoint set --time".
func (e *checkpointEdit) runRewind(text string) (err error) {
	now := time.Now()
	e.since, err = timearg.Parse(text, now)
	switch {
	case err != nil:
		return usageError{fmt.Errorf("--time: %w", err)}
	case e.since.After(now):
		return usageError{fmt.Errorf("--time %s is in the future", e.since.Format(time.RFC3339))}
	case e.since.Unix() < 0:
		return usageError{errors.New("--time is before 1970")}
	case e.offline:
		return usageError{errors.New("--time is looked up in the source's binlog; leave out --offline")}
	}
	e.to = new(gtid.Set) // until the stored position is known
	return e.run()
}

func (e *checkpointEdit) findRewind(ctx context.Context) (err error) {
	e.rewind, err = edit.FindRewind(ctx, e.cfg, e.since)
	if refusal, ok := errors.AsType[*binlog.SourceError](err); ok && refusal.Reason == binlog.ReasonPurged {
		return errors.New("nothing was changed: " + outboxread.HaltCause(refusal) + "; put any purged files into " +
			"source.binlog_dir, or use a later time and publish the earlier rows that are still in the tables with " +
			"verify --repair")
	}
	e.server = e.rewind.Server
	return err
}

// rewindEffects says what the new position means in time.
func (e *checkpointEdit) rewindEffects() []string {
	lines := []string{"the next run publishes the rows committed since " + quote.UTC(e.since) +
		", and maybe a few earlier ones"}
	if oldest := e.rewind.Oldest; oldest.After(e.since) {
		lines = append(lines, "warning: the binlog begins at "+quote.UTC(oldest)+
			", so all of it is read; earlier rows, such as those of a restored backup, are not in it")
	}
	return lines
}
