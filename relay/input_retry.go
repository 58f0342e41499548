package relay

import (
	"context"
	"errors"
	"log/slog"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

const msgLoginFails = "cannot log in to the source; retrying"

// sourceRetry makes an input try again while its server can recover without an operator. Only the pump's goroutine uses
// it.
type sourceRetry struct {
	opts        *Options
	log         *slog.Logger
	halts       *haltState
	flush       func() // of the sink
	established bool   // see loader.isEstablished

	haltRetries  int // 0 if not halted
	failedLogins int
}

// await handles an error from reading the source. If the error may go away, await waits and returns nil, so that the
// input reads again. A halt is shown meanwhile. Otherwise it returns the cause that ends the session.
//
// Reading again in the same session is deliberate: a new session would drop the records in flight, whose rows the
// source may no longer have.
func (r *sourceRetry) await(ctx context.Context, err error) error {
	if r.established && loginFailed(err) {
		return r.awaitLogin(ctx, err)
	}

	err = r.opts.classify(err)
	h, halts := errors.AsType[*HaltError](err)
	if !halts || !h.retryable() || r.opts.exitsOn(h) {
		return err
	}

	r.haltRetries++
	h.retrying = true
	r.halts.set(h)
	r.flush()
	return backoff.Sleep(ctx, haltRetryDelay(r.haltRetries))
}

func (r *sourceRetry) halted() bool { return r.haltRetries > 0 }

// recovered ends the halt that await showed, if there is one.
func (r *sourceRetry) recovered() {
	if r.halted() {
		r.haltRetries = 0
		r.halts.clear()
		r.log.Info("halt cleared: the source can be read again")
	}
}

// loginFailed reports whether err is a failure to connect or log in, other than one that halts the relay.
func loginFailed(err error) bool {
	return errors.As(err, new(*mysqlconn.ConnectError)) && !errors.As(err, new(*binlog.SourceError))
}

// awaitLogin waits before an input tries again. An input gives up if its first login is refused, because a new process
// should exit on a wrong password. But a standby gets the lease on a connection from before the password was rotated.
// It stays up, so that it can report the error, read the new password, or yield.
func (r *sourceRetry) awaitLogin(ctx context.Context, err error) error {
	r.failedLogins++
	if r.failedLogins == 1 {
		r.log.Warn(msgLoginFails, "err", status.Sentence(err))
	}

	r.flush()
	return backoff.Sleep(ctx, backoff.Delay(r.failedLogins, minRetry, maxRestart))
}

// classify turns a source's error into the cause that ends the session.
func (o *Options) classify(err error) error {
	var s *binlog.SourceError
	switch {
	case errors.As(err, &s) && s.Reason == binlog.ReasonPurged && o.SnapshotGap && s.Missing != nil && !s.Unconfirmed:
		// With on_gap: snapshot, the next session replaces the purged transactions with a snapshot.
		return &restart{cause: err, purged: s}
	case s != nil:
		return &HaltError{Source: err}
	case errors.Is(err, binlog.ErrFenced):
		return errTakenOver
	}
	return err
}
