package app

import (
	"context"
	"crypto/sha256"
	"fmt"

	"outbox-relay/binlog"
	"outbox-relay/config"
)

// WithFixLock calls work while it holds the relay's lock for fix on the source, and fails if another fix has it. The
// lock ends with the process. It waits a moment, because the server may not know yet that a killed fix is gone.
func WithFixLock(ctx context.Context, cfg *config.Config, work func() error) error {
	name := sha256.Sum256([]byte(cfg.Name))
	var result error
	err := onSource(ctx, cfg, func(c *binlog.Conn, _ binlog.Login) error {
		const idle = "SET SESSION wait_timeout = 86400"
		if _, err := c.Rows(ctx, readTimeout, idle); err != nil {
			return err
		}
		held, err := c.Query(ctx, readTimeout, fmt.Sprintf("SELECT GET_LOCK('outbox-fix/%x', 1)", name[:16]))
		switch {
		case err != nil:
			return err
		case held == "1":
			result = work()
		default:
			result = fmt.Errorf("nothing was changed: another fix of %s is running; wait until it ends", cfg.Name)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("cannot check whether another fix is running: %w", err)
	}
	return result
}
