package mysqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// server is a connection to one server, and what the server reported when it was made.
type server struct {
	*conn
	login mysqlconn.Login

	version  string
	instance string
	role     mysqlsession.Role
	row      *row // nil if the relay has none
}

func (v *server) readOnly() bool { return v.role == mysqlsession.ReadOnly }

// row is the relay's row of the checkpoint table.
type row struct {
	token   uint64
	gtidSet string
	data    []byte
}

// betterThan orders servers by how likely they are to hold the current checkpoint.
func (v *server) betterThan(other *server) bool {
	if a, b := min(v.role, mysqlsession.Writable), min(other.role, mysqlsession.Writable); a != b {
		return a > b
	}
	return v.row != nil && (other.row == nil || v.row.token > other.row.token)
}

// dial connects to one server and reads the relay's row.
func (s *Store) dial(ctx context.Context, login mysqlconn.Login) (*server, error) {
	c, err := dial(ctx, login, s.o.Timeout)
	if err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", login.At(), err)
	}
	v := &server{conn: c, login: login}
	if err = v.inspect(ctx); err == nil {
		v.row, err = s.readRow(ctx, v)
	}
	if err != nil {
		c.close()
		return nil, fmt.Errorf("MySQL at %s: %w", login.At(), err)
	}
	return v, nil
}

// inspect adds the settings that only a writer needs, and finds out the server's role.
func (v *server) inspect(ctx context.Context) (err error) {
	const query = "SELECT @@session.sql_log_bin, @@version"
	var logged bool
	if err := v.QueryRowContext(ctx, query).Scan(&logged, &v.version); err != nil {
		return err
	}
	if err := v.QueryRowContext(ctx, "SELECT "+mysqlsession.InstanceSQL(v.version)).Scan(&v.instance); err != nil {
		return err
	}
	if !logged { // init_connect turned it off, so the account has the privilege to turn it on
		if _, err := v.ExecContext(ctx, "SET sql_log_bin = 1"); err != nil {
			return err
		}
	}
	v.role, err = mysqlsession.AskRole(v.version, v.counter(ctx))
	return err
}

func (v *server) counter(ctx context.Context) mysqlsession.Counter {
	return func(statement string) (rows int, _ uint16, err error) {
		err = v.each(ctx, statement, func([]sql.RawBytes) { rows++ })
		return rows, code(err), err
	}
}

// demoted reports whether the server's role is lower than it was, or cannot be read. read_only does not stop the writes
// of a privileged account.
func (v *server) demoted(ctx context.Context) bool {
	role, err := v.role.AskAgain(v.version, v.counter(ctx))
	return err != nil || role < v.role
}

// survey is the outcome of one round through the servers.
type survey struct {
	reached []*server
	failed  []mysqlconn.Login
	errs    []error // of failed
}

var errKeepLooking = errors.New("another server may have a newer checkpoint")

// connect replaces the connection with one to the best server. Only a writable primary that has the row ends the
// search early.
func (s *Store) connect(ctx context.Context) (*survey, error) {
	s.disconnect()
	found := &survey{}
	err := s.rotation.Try(ctx, func(login mysqlconn.Login) error {
		v, err := s.dial(ctx, login)
		if err != nil {
			found.failed = append(found.failed, login)
			found.errs = append(found.errs, err)
			return err
		}
		found.reached = append(found.reached, v)
		if s.server == nil || v.betterThan(s.server) {
			s.disconnect()
			s.server, s.address = v, mysqlconn.WatchAddress(context.WithoutCancel(ctx), login, v.instance, s.moveInterval)
		} else {
			v.close()
		}
		if v.role != mysqlsession.Primary || v.row == nil {
			return errKeepLooking
		}
		return nil
	})
	if s.server == nil {
		return nil, err
	}
	return found, ctx.Err()
}

func (s *Store) disconnect() {
	if s.server != nil {
		s.address.Stop()
		s.server.close()
		s.server = nil
	}
}

// explainMissing returns the error for a best server without a row. It is ErrNotFound only if that proves a first
// start.
func (f *survey) explainMissing(best *server) error {
	if best.readOnly() {
		return fmt.Errorf("cannot confirm a first start: %w", f.noWritable(best))
	}
	for _, v := range f.reached {
		if v.row != nil {
			lost := &checkpoint.Error{
				Err:     checkpoint.ErrLost,
				Detail:  fmt.Sprintf("the writable server %s has no checkpoint, but %s has one", best.login.At(), v.login.At()),
				Passing: true, // replication may be about to apply a save or a reset
			}
			return lost.Advise(problem.Run(problem.Fix, "to continue from that copy, run",
				"outbox-relay checkpoint set "+quote.Shell(v.row.gtidSet)).Restarting())
		}
	}
	for i, login := range f.failed {
		// A name such as localhost often has a second IP address at which nothing listens.
		sameName := slices.ContainsFunc(f.reached, func(v *server) bool { return v.login.Address == login.Address })
		if best.role == mysqlsession.Replica || best.role == mysqlsession.Writable && !sameName {
			return fmt.Errorf("cannot confirm a first start, because %s may be a stale replica: %w",
				best.login.At(), f.errs[i])
		}
	}
	return &checkpoint.Error{Err: checkpoint.ErrNotFound}
}

// noWritable returns why no server can take a write.
func (f *survey) noWritable(best *server) error {
	err := fmt.Errorf("MySQL at %s %w", best.login.At(), errReadOnly)
	for _, other := range f.errs {
		err = fmt.Errorf("%w; %w", err, other)
	}
	return err
}

// onWritable calls do with s.server connected to a writable server. do must be idempotent: it is called again if the
// server had closed the idle connection.
func (s *Store) onWritable(ctx context.Context, do func() error) error {
	if s.server != nil && !s.server.readOnly() && !s.address.Moved() && !s.server.demoted(ctx) {
		if err := do(); !isDisconnect(err) || ctx.Err() != nil {
			return err
		}
	}
	if s.server != nil {
		mysqlconn.SessionBroke(s.server.login)
	}
	found, err := s.connect(ctx)
	if err != nil {
		return err
	}
	if s.server.readOnly() {
		return found.noWritable(s.server)
	}
	return do()
}
