package primary

import (
	"context"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
)

const (
	// restoreAfter is how long a Pause lasts before the session gets its long timeout back.
	restoreAfter = 2 * time.Second
	// channelsInterval is how often batches ask whether the server has become a replica without becoming read-only.
	channelsInterval = time.Second
)

// Transaction commits if f returns nil and the server is still the primary. Should this process freeze meanwhile, the
// server ends the session and frees its locks about when the leader lease expires. before precedes the BEGIN.
func (s *Session) Transaction(ctx context.Context, f func() error, before ...string) error {
	defer s.restoreTimeout(ctx)
	return s.transact(ctx, f, s.Confirm, before)
}

// Batch is Transaction with fewer round trips, for a session that runs many. It leaves the short timeout in place, so
// call Pause before leaving the session unused.
func (s *Session) Batch(ctx context.Context, f func() error) error {
	return s.transact(ctx, f, s.confirmBatch, nil)
}

// BeginImplicitly saves the BEGIN of each transaction. From now on, tables may be used only within one.
func (s *Session) BeginImplicitly(ctx context.Context) error {
	err := s.Exec(ctx, "SET autocommit = 0")
	s.implicitBegin = err == nil
	return err
}

func (s *Session) transact(
	ctx context.Context, f func() error, confirm func(context.Context) error, before []string,
) error {
	if err := s.begin(ctx, before); err != nil {
		return err
	}
	s.inTransaction = true
	err := f()
	s.inTransaction = false
	if err == nil {
		err = confirm(ctx)
	}
	if err == nil {
		err = s.Exec(ctx, "COMMIT")
	}
	if err != nil && (mysqlconn.Broken(err) || s.Exec(ctx, "ROLLBACK") != nil) {
		s.Close()
	}
	return err
}

func (s *Session) begin(ctx context.Context, before []string) error {
	if !s.shortTimeout {
		if err := s.Exec(ctx, "SET wait_timeout = 10"); err != nil {
			return err
		}
		s.shortTimeout = true
	}
	if err := s.Exec(ctx, before...); err != nil || s.implicitBegin {
		return err
	}
	return s.Exec(ctx, "BEGIN")
}

// confirmBatch is Confirm, but asks only for read_only if the channels were asked for a moment ago.
func (s *Session) confirmBatch(ctx context.Context) error {
	if time.Since(s.confirmedAt) < channelsInterval {
		role, err := mysqlsession.Writable.AskAgain(s.GetServerVersion(), counter(ctx, s.Conn))
		if err != nil || role != mysqlsession.ReadOnly {
			return err
		}
	}
	return s.Confirm(ctx)
}

// restoreTimeout closes the session if it fails.
func (s *Session) restoreTimeout(ctx context.Context) {
	s.shortTimeout = false
	if err := s.Exec(ctx, "SET wait_timeout = 28800"); err != nil {
		s.Close()
	}
}

// Pause keeps the server from ending a session that stays unused after a Batch. Until Resume, only Pause and Close may
// be called.
func (s *Session) Pause(ctx context.Context) {
	if s.endPause != nil || !s.shortTimeout {
		return
	}
	restored := make(chan struct{})
	timer := time.AfterFunc(restoreAfter, func() {
		s.restoreTimeout(ctx)
		close(restored)
	})
	s.endPause = func() {
		if !timer.Stop() {
			<-restored
		}
	}
}

// Resume ends a Pause, if there is one.
func (s *Session) Resume() {
	if s.endPause != nil {
		s.endPause()
		s.endPause = nil
	}
}
