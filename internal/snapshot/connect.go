package snapshot

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/rowscan"
)

// retry leaves the server after an error, and backs off once all servers were tried. It returns nil to try again.
func (r *Reader) retry(ctx context.Context, err error) error {
	address := r.login.At()
	r.login = nil
	r.disconnect(err)
	r.failures++
	var source *binlog.SourceError
	if errors.As(err, &source) || mysqlconn.Refused(err) && !mysqlconn.LockConflict(err) {
		r.endScan() // its statements may no longer fit the table
	}
	var connect *mysqlconn.ConnectError
	permanent := errors.As(err, &source) || errors.As(err, &connect) && connect.Lasting() && !r.connected
	if err := r.tour.Failed(err, permanent); err != nil {
		return err
	}
	if r.failures == 1 || r.failures%10 == 0 {
		// As text: slog formats errors with %+v, to which the MySQL library adds a stack trace.
		r.log.Warn("snapshot cannot read the source; retrying",
			"err", err.Error(), "address", address, "attempts", r.failures)
	}
	if newRound, _ := r.tour.Fresh(); !newRound {
		return nil
	}
	r.o.BeforeWait()
	return backoff.Sleep(ctx, backoff.Delay(r.failures, minBackoff, maxBackoff))
}

// worked ends a run of failures.
func (r *Reader) worked() {
	r.failures = 0
	r.tour.Worked()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.Connection.LastError, r.status.Connection.FailingSince = nil, time.Time{}
}

// connect connects to the current server of the rotation, if it has every row that the binlog will not deliver.
func (r *Reader) connect(ctx context.Context) error {
	if r.login == nil {
		next := r.tour.Next(ctx)
		r.login = &next
	}
	c, err := mysqlconn.Dial(ctx, *r.login)
	if err != nil {
		return err
	}
	s, err := r.checkServer(ctx, c)
	if err != nil {
		c.Close()
		return err
	}
	r.conn = c
	r.mu.Lock()
	st := &r.status.Connection // its error stays until a step succeeds
	st.Connected, st.Address, st.ServerUUID, st.Since = true, s.Address, s.UUID, time.Now()
	r.mu.Unlock()
	if !r.connected || r.failures > 0 {
		r.connected = true
		r.log.Info("snapshot connected", "address", s.Address, "version", s.Version, "server_uuid", s.UUID.String())
	}
	return r.estimate(ctx)
}

func (r *Reader) checkServer(ctx context.Context, c *mysqlconn.Conn) (*binlog.Server, error) {
	source := &binlog.Conn{Conn: c}
	s, err := source.Server(r.login.At())
	if err != nil {
		return nil, err
	}
	names := make([]catalog.TableName, len(r.o.Tables))
	for i := range names {
		names[i] = r.o.Tables[i].Name
	}
	if err := r.rememberFilter(s, source.Delivers(s, names, r.o.Primary)); err != nil {
		return nil, err
	}
	var diverged *binlog.SourceError
	err = source.HasExecuted(ctx, s, r.o.Position)
	if err != nil && !(r.o.ContinueDiverged && errors.As(err, &diverged) && diverged.Reason == binlog.ReasonDiverged) {
		return nil, err
	}
	if err := c.LimitLockWaits(ctx, mysqlsession.LockWait); err != nil { // so that the status shows a lock at once
		return nil, err
	}
	return s, rowscan.Prepare(ctx, c)
}

// rememberFilter passes on the result of the server checks, but keeps refusing a server that was seen filtering.
func (r *Reader) rememberFilter(s *binlog.Server, err error) error {
	var halt *binlog.SourceError
	switch known := slices.Contains(r.filtered, s.UUID); {
	case !known && errors.As(err, &halt) && halt.Reason == binlog.ReasonFiltered:
		r.filtered = append(r.filtered, s.UUID)
	case known && err == nil:
		return &binlog.SourceError{
			Reason: binlog.ReasonFiltered, Retry: true,
			Detail: "the server at " + s.Address + " had a filter during this snapshot, so it may lack rows",
			Steps:  problem.Hint("point source.address at the primary, or rebuild this replica; then restart the relay"),
		}
	}
	return err
}

func (r *Reader) disconnect(err error) {
	if r.chunk != nil { // the scan is past rows that were not returned
		r.endScan()
		r.chunk = nil
	}
	if r.conn != nil {
		r.conn.Close()
		r.conn = nil
	}
	r.types.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	c := &r.status.Connection
	if c.Connected {
		*c = binlog.Status{Since: time.Now(), LastError: c.LastError, FailingSince: c.FailingSince}
	}
	if err != nil {
		c.LastError = err
		if c.FailingSince.IsZero() {
			c.FailingSince = time.Now()
		}
	}
}
