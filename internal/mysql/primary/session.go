package primary

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/async"
)

const statementTimeout = 30 * time.Second

// Session is the connection through which marking, polling and retention write. It asks for the server's role before
// each commit, because read_only does not stop a privileged account. One goroutine uses it.
type Session struct {
	*mysqlconn.Conn

	Login    mysqlconn.Login // reaches this very server
	Role     mysqlsession.Role
	FoldCase bool
	Sending  chan struct{} // notified just before Write sends a statement; may be nil

	promoted     bool // see Finder.MayBePromoted
	minimalImage bool
	confirmedAt  time.Time // of the last Confirm that passed

	implicitBegin bool
	inTransaction bool
	shortTimeout  bool   // wait_timeout is that of a transaction
	endPause      func() // nil unless a Pause has work to do
}

// Open starts a session on the primary. It ends with ctx.
func (p Finder) Open(ctx context.Context) (*Session, error) {
	s, err := p.find(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.setUp(ctx); err != nil {
		s.Close()
		return nil, fmt.Errorf("setting up the session on %s: %w", s.Login.At(), err)
	}
	return s, nil
}

// LogsStatements is true in a session whose writes reach the binlog as text.
const LogsStatements = "@@log_bin AND @@session.binlog_format = 'STATEMENT'"

func (s *Session) setUp(ctx context.Context) error {
	facts, err := s.Rows(ctx, statementTimeout, "SELECT @@lower_case_table_names <> 0, "+LogsStatements)
	if err != nil {
		return err
	}
	s.FoldCase = facts[0][0] == "1"
	if err := s.LimitLockWaits(ctx, time.Second); err != nil {
		return err
	}
	if facts[0][1] != "0" { // statement logging refuses writes under READ COMMITTED
		return nil
	}
	// No gap locks, which would block the application's INSERTs. It also makes a MIXED binlog log rows.
	return s.Exec(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
}

// Close may be called on nil, and more than once.
func (s *Session) Close() {
	if s != nil {
		s.Conn.Close()
	}
}

// Confirm returns an error if the server was demoted since the session began.
func (s *Session) Confirm(ctx context.Context) error {
	role, err := s.Role.AskAgain(s.GetServerVersion(), counter(ctx, s.Conn))
	if err == nil && (role < min(s.Role, mysqlsession.Writable) || s.promoted && !s.channelsStopped()) {
		return fmt.Errorf("the primary has changed: %w", notPrimary(s.Login, role))
	}
	if err == nil {
		s.confirmedAt = time.Now()
	}
	return err
}

// channelsStopped reports whether the server is known to run no replication thread.
func (s *Session) channelsStopped() bool {
	channels, err := servercheck.Channels(s.Conn)
	return err == nil && !slices.ContainsFunc(channels, func(c servercheck.Row) bool {
		return c["Replica_IO_Running"] != "No" || c["Replica_SQL_Running"] != "No"
	})
}

// Warning returns what the operator must confirm about the session's server, or "".
func (s *Session) Warning() string {
	if !s.promoted {
		return ""
	}
	return s.Login.At() + " has a stopped replication channel, so the relay assumes that it is a promoted primary; " +
		"if the application writes to it, remove the channel or set source.read_from to primary, and otherwise correct " +
		"source.address"
}

// Exec runs statements that set up the session, or that are part of a Transaction.
func (s *Session) Exec(ctx context.Context, statements ...string) error {
	for _, statement := range statements {
		if _, err := s.Rows(ctx, statementTimeout, statement); err != nil {
			return err
		}
	}
	return nil
}

// Write runs statements atomically and returns the number of rows that they changed, which must be the same for each.
// Within a Transaction it is a part of it. The session stays open after an error of the server.
func (s *Session) Write(ctx context.Context, statements ...string) (changed int, err error) {
	run := func() error {
		if err := s.SetDeadline(time.Now().Add(statementTimeout)); err != nil {
			return err
		}
		for i, statement := range statements {
			async.Notify(s.Sending)
			result, err := s.Execute(mysqlsession.Unlimited(s.GetServerVersion(), statement))
			if err != nil {
				return err
			}
			if i > 0 && int(result.AffectedRows) != changed {
				return errors.New("rows changed while they were being archived")
			}
			changed = int(result.AffectedRows)
		}
		return nil
	}
	switch {
	case s.inTransaction:
		err = run()
	case len(statements) > 1:
		err = s.Transaction(ctx, run)
	default: // SET GLOBAL read_only waits for a statement that is running
		if err = s.confirmBatch(ctx); err == nil {
			err = run()
		}
	}
	if err != nil {
		return 0, err
	}
	return changed, nil
}

// UseImage applies a table's minimal_row_image to the writes that follow.
func (s *Session) UseImage(ctx context.Context, minimal bool) error {
	if minimal == s.minimalImage {
		return nil
	}
	image := "DEFAULT"
	if minimal {
		image = "'MINIMAL'"
	}
	if err := s.Exec(ctx, "SET SESSION binlog_row_image = "+image); err != nil {
		return fmt.Errorf("applying after_publish.minimal_row_image: %w", err)
	}
	s.minimalImage = minimal
	return nil
}
