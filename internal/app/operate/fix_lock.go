package operate

import (
	"context"
	"crypto/sha256"
	"fmt"

	"outbox-relay/binlog"
	"outbox-relay/internal/app/setup"
)

// WithLock implements fix.Source. It holds a named lock on the server, which ends with the process. It waits a moment
// for it, because the server may not know yet that a killed fix is gone.
func (s *FixSource) WithLock(ctx context.Context, work func() error) error {
	cfg := s.Config
	name := sha256.Sum256([]byte(cfg.Name))
	var result error
	err := setup.OnSource(ctx, cfg, func(c *binlog.Conn, _ binlog.Login) error {
		const idle = "SET SESSION wait_timeout = 86400"
		if _, err := c.Rows(ctx, setup.ReadTimeout, idle); err != nil {
			return err
		}
		held, err := c.Query(ctx, setup.ReadTimeout, fmt.Sprintf("SELECT GET_LOCK('outbox-fix/%x', 1)", name[:16]))
		switch {
		case err != nil:
			return err
		case held == "1":
			result = work()
		default:
			result = fmt.Errorf("nothing was changed: another fix of %s is running; wait until it has finished", cfg.Name)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("cannot check whether another fix is running: %w", err)
	}
	return result
}
