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
	var result error
	err := setup.OnSource(ctx, cfg, func(c *binlog.Conn) error {
		const idle = "SET SESSION wait_timeout = 86400"
		if _, err := c.Rows(ctx, setup.ReadTimeout, idle); err != nil {
			return err
		}
		held, err := c.Query(ctx, setup.ReadTimeout, "SELECT GET_LOCK('"+fixLockName(cfg.Name)+"', 1)")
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

// fixLockName returns the name of the lock that lets only one fix of a relay run at a time.
func fixLockName(relayName string) string {
	sum := sha256.Sum256([]byte(relayName))
	return fmt.Sprintf("outbox-fix/%x", sum[:16])
}
