package history

import (
	"context"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/badrows"
	"outbox-relay/internal/repair/standin"
	"outbox-relay/internal/table/rulehistory"
)

// standInLockWait bounds how long a locked table keeps the relay from its halt.
const standInLockWait = 10 * time.Second

// CountBadRows counts the rows after the stored checkpoint at which the relay would halt.
func CountBadRows(ctx context.Context, cfg *config.Config) (*badrows.Count, error) {
	c, err := setup.ReadCheckpoint(ctx, cfg)
	if err != nil {
		return nil, err
	}
	rows, err := OutboxReader(ctx, cfg)
	if err != nil {
		return nil, err
	}

	own := Identity(cfg)
	own.Source.Addresses = []string{rows.Login.Address}
	rows = WithBinlog(rows, *own)
	past := rulehistory.Decode(c.RuleHistory)
	rows.Renames = rulehistory.RenamesOf(past)

	halts := func(rule int) bool { return setup.PoisonOfRule(cfg, rule).Policy == config.PolicyHalt }
	count, err := standin.Reader{Rules: rows, Server: rows}.Count(ctx, c, halts)
	if err != nil {
		return nil, err
	}
	count.Resumes = past.PermitsAfter(c.GTIDSet)
	if count.Through, err = rows.Executed(ctx); err != nil {
		return nil, err
	}
	return count, nil
}

// StandIns returns the relay's reader of counted rows. It keeps no connection between two calls.
func StandIns(cfg *config.Config) badrows.Read {
	return func(ctx context.Context, counted badrows.Rows) ([]badrows.Version, error) {
		rows, err := OutboxReader(ctx, cfg)
		if err != nil {
			return nil, err
		}
		rows.LockWait = standInLockWait
		return standin.Reader{Rules: rows, Server: rows, IDHeaders: IDHeaders(cfg)}.Versions(ctx, counted)
	}
}
