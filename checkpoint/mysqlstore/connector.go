package mysqlstore

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/redact"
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

// dial logs in and applies the session settings that all connections of the relay share. timeout bounds each read and
// write.
func dial(ctx context.Context, l mysqlconn.Login, timeout time.Duration) (*conn, error) {
	cfg, err := driverConfig(ctx, l, timeout)
	if err != nil {
		return nil, err
	}
	c, err := open(ctx, cfg)
	// The driver's own fallback would send a cleartext password without TLS.
	if l.TLSOptional && errors.Is(err, mysql.ErrNoTLS) {
		cfg.TLS = nil
		c, err = open(ctx, cfg)
	}
	if err != nil {
		return nil, redact.Error(err, cfg.Passwd, cfg.User)
	}
	for _, statement := range []string{mysqlsession.Settings, "COMMIT"} {
		if _, err := c.ExecContext(ctx, statement); err != nil {
			c.close()
			return nil, err
		}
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
	cfg.Logger = &mysql.NopLogger{} // errors are returned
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
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	session, err := db.Conn(ctx)
	if err != nil {
		db.Close()
		return nil, err
	}
	return &conn{session, db}, nil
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
