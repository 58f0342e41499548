package relay

import (
	"context"
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/internal/support/backoff"
)

const msgLoginFails = "cannot log in to the source; retrying"

func loginFailed(err error) bool {
	return errors.As(err, new(*binlog.ConnectError)) && !errors.As(err, new(*binlog.SourceError))
}

// awaitLogin waits before an input tries again. An input gives up if its first login is refused, because a new process
// should exit on a wrong password. But a standby gets the lease on a connection from before the password was rotated.
// It stays up, so that it can report the error, read the new password, or yield.
func (p *pump) awaitLogin(ctx context.Context, err error) error {
	p.failedLogins++
	if p.failedLogins == 1 {
		p.log.Warn(msgLoginFails, "err", Sentence(err))
	}

	p.sink.Flush()
	return backoff.Sleep(ctx, backoff.Delay(p.failedLogins, minRetry, maxRestart))
}
