package mysqlstore

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/tlsfault"
)

// conn is one session. Unlike a pool it never reconnects, which could reach another server.
type conn struct {
	*sql.Conn
	db *sql.DB
}

func (c *conn) close() {
	c.Conn.Close()
	c.db.Close()
}

// setUpSession closes the session if it fails. It is part of the login, because MariaDB reports an expired password
// only at the first statement other than SET.
func (c *conn) setUpSession(ctx context.Context) error {
	for _, statement := range []string{mysqlsession.Settings, "COMMIT"} {
		if _, err := c.ExecContext(ctx, statement); err != nil {
			c.close()
			if refusal, ok := errors.AsType[*mysql.MySQLError](err); ok {
				return mysqlconn.ServerError(err, refusal.Number, string(refusal.SQLState[:]), refusal.Message)
			}
			return err
		}
	}
	return nil
}

// dial logs in and applies the session settings that all connections of the relay share. timeout bounds each read and
// write.
func dial(ctx context.Context, l mysqlconn.Login, timeout time.Duration) (*conn, error) {
	cfg, err := driverConfig(ctx, l, timeout)
	if err != nil {
		return nil, err
	}

	var c *conn
	l.Timeout = cfg.Timeout
	credentials := mysqlconn.Credentials{Password: cfg.Passwd, TLS: cfg.TLS}
	// Attempt falls back to plain text if TLS is optional. The driver's own fallback would send a cleartext password.
	if failure := mysqlconn.Attempt(ctx, l, credentials, func(used mysqlconn.Credentials, deadline time.Time) (err error) {
		cfg.TLS, cfg.Timeout = used.TLS, max(time.Until(deadline), time.Millisecond)
		if c, err = open(ctx, cfg); err != nil {
			return err
		}
		return c.setUpSession(ctx)
	}); failure != nil {
		return nil, loginError{failure.Unwrap()} // a ConnectError would name the settings of the source
	}
	return c, nil
}

func driverConfig(ctx context.Context, l mysqlconn.Login, timeout time.Duration) (_ *mysql.Config, err error) {
	cfg := mysql.NewConfig()
	cfg.User = l.User
	cfg.Net, cfg.Addr = l.Endpoint()
	cfg.ReadTimeout, cfg.WriteTimeout = timeout, timeout
	cfg.Timeout = min(cmp.Or(l.Timeout, timeout), timeout) // the rotation shortens it while other servers wait
	cfg.ClientFoundRows = true                             // an UPDATE that changes nothing has still matched
	cfg.InterpolateParams = true
	cfg.ConnectionAttributes = "program_name:" + strings.NewReplacer(",", " ", ":", " ").Replace(l.Program)
	if l.TLS != nil {
		if cfg.TLS, err = l.TLS(mysqlsession.TLSHost(l.Address)); err != nil {
			return nil, &settingError{"a TLS file", "tls", err}
		}
	}
	if l.Password != nil {
		to := mysqlsession.Target{Address: l.Address, TLSRequired: cfg.TLS != nil && !l.TLSOptional}
		if cfg.Passwd, err = l.Password(mysqlsession.WithTarget(ctx, to)); err != nil {
			key := mysqlsession.PasswordSetting(err, "password_file and password_command")
			return nil, &settingError{"the password", key, err}
		}
	}
	return cfg, nil
}

func open(ctx context.Context, cfg *mysql.Config) (*conn, error) {
	cfg.AllowCleartextPasswords = cfg.TLS != nil || cfg.Net == "unix"
	log, socket := &alertLog{}, &tlsfault.LoginConn{}
	defer socket.Accepted()
	cfg.Logger = log
	cfg.DialFunc = func(ctx context.Context, network, address string) (_ net.Conn, err error) {
		socket.Conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return socket, err
	}

	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	session, err := db.Conn(ctx)
	if err != nil {
		db.Close()
		if refusal, ok := errors.AsType[*mysql.MySQLError](err); ok {
			return nil, mysqlconn.ServerError(err, refusal.Number, string(refusal.SQLState[:]), refusal.Message)
		}
		if errors.Is(err, mysql.ErrCleartextPassword) {
			return nil, fmt.Errorf("%w: %w", mysqlconn.ErrClearText, err)
		}
		if alert := log.alert.Load(); alert != nil {
			return nil, alert
		}
		return nil, err
	}
	return &conn{session, db}, nil
}

// alertLog is the driver's logger. It keeps the TLS alert with which a server refuses the client's certificate, because
// the driver only logs that alert and returns "invalid connection". All other errors are returned, and need no log.
type alertLog struct{ alert atomic.Pointer[net.OpError] }

// Print implements mysql.Logger.
func (l *alertLog) Print(values ...any) {
	for _, value := range values {
		err, _ := value.(error)
		if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
			l.alert.Store(alert)
		}
	}
}

// each streams the rows of a statement to visit. The cells are valid during the call.
func (c *conn) each(ctx context.Context, statement string, visit func(cells []sql.RawBytes)) error {
	rows, err := c.QueryContext(ctx, statement)
	if err != nil {
		return err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return err
	}
	cells, targets := make([]sql.RawBytes, len(columns)), make([]any, len(columns))
	for i := range cells {
		targets[i] = &cells[i]
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return err
		}
		visit(cells)
	}
	return rows.Err()
}

// show is each for a statement that older servers spell differently.
func (c *conn) show(ctx context.Context, statement, older string, visit func(cells []sql.RawBytes)) error {
	err := c.each(ctx, statement, visit)
	if code(err) == codeSyntax {
		return c.each(ctx, older, visit)
	}
	return err
}
