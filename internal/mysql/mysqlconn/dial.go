package mysqlconn

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"

	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/redact"
	"outbox-relay/internal/support/tlsfault"
)

// Login describes how to reach a MySQL server. Every MySQL connection of the relay uses one.
type Login struct {
	Address  string // host:port, or the path of a socket
	User     string
	Password func(context.Context) (string, error) // called for each connection; nil means no password
	// PasswordKey is the setting that errors name for the password; empty means source.password.
	PasswordKey string
	// TLS returns the configuration for a host. It is called for each connection, to pick up renewed certificates. A nil
	// function or result means plain text.
	TLS func(host string) (*tls.Config, error)
	// TLSOptional falls back to plain text if the server has no TLS.
	TLSOptional bool
	Program     string // shown to operators in performance_schema.session_connect_attrs
	Timeout     time.Duration
	// FilePositions selects files and offsets as positions on a MySQL server whose gtid_mode is not ON.
	FilePositions bool
	// BinlogDir, if not empty, is a directory with copies of binlog files. What the server has purged is read from there.
	BinlogDir string
	// Dial replaces the network in tests; nil means TCP or a unix socket.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Lookup replaces the DNS resolver in tests; nil means the system's, or none if Dial is set.
	Lookup func(ctx context.Context, host string) (ips []string, err error)

	dialTo string // IP address and port, if Address resolves to several; otherwise empty
}

// At returns the server's name for errors and logs: Address, plus the IP address if it resolves to several.
func (l Login) At() string {
	if l.dialTo == "" {
		return l.Address
	}
	return l.Address + " (" + l.dialTo + ")"
}

// Endpoint returns the arguments for net.Dial. In a login from a Rotation, the address may be one IP address of a name.
func (l Login) Endpoint() (networkName, address string) {
	return network(l.Address), cmp.Or(l.dialTo, l.Address)
}

// DefaultTimeout bounds a login without Login.Timeout. It also suits a short query.
const DefaultTimeout = 10 * time.Second

// Dial connects, authenticates and pins the session settings. It blocks for at most l.Timeout (10 s by default), also
// on a frozen server, and returns early when ctx ends. The connection is closed when ctx ends.
func Dial(ctx context.Context, l Login) (*Conn, error) {
	connErr := &ConnectError{Address: l.At(), User: l.User, passwordKey: l.PasswordKey}
	c, err := l.dial(ctx, true, connErr)
	if err != nil && l.TLSOptional && isNoTLS(err) {
		c, err = l.dial(ctx, false, connErr)
	}
	if err != nil {
		connErr.Err = redact.Error(err, connErr.password, l.User)
		return nil, connErr
	}
	return c, nil
}

// With calls use with a new connection, and logs out afterwards. It returns the error of Dial or of use.
func With(ctx context.Context, l Login, use func(*Conn) error) error {
	c, err := Dial(ctx, l)
	if err != nil {
		return err
	}
	defer c.Close()
	return use(c)
}

func isNoTLS(err error) bool { return strings.Contains(err.Error(), "does not support TLS") }

// dial makes one attempt, and records in connErr the password and TLS settings that it used.
func (l Login) dial(ctx context.Context, secure bool, connErr *ConnectError) (*Conn, error) {
	timeout := cmp.Or(l.Timeout, DefaultTimeout)
	var cfg *tls.Config
	if secure && l.TLS != nil {
		var err error
		if cfg, err = l.TLS(mysqlsession.TLSHost(l.Address)); err != nil {
			return nil, &settingError{what: "a TLS file", key: "source.tls", err: err}
		}
	}
	password := ""
	if l.Password != nil {
		var err error
		to := mysqlsession.Target{Address: l.Address, TLSRequired: cfg != nil && !l.TLSOptional}
		if password, err = l.Password(mysqlsession.WithTarget(ctx, to)); err != nil {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			key := mysqlsession.PasswordSetting(err, "source.password_file and source.password_command")
			return nil, &settingError{what: "the password", key: key, err: err}
		}
	}
	connErr.password = password
	connErr.encrypted = cfg != nil
	connErr.certificate = cfg != nil && len(cfg.Certificates) > 0
	c := &Conn{login: l, stop: func() bool { return true }, queryLimit: mysqlsession.QueryLimit}
	deadline := time.Now().Add(timeout)
	dial := l.Dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: timeout, KeepAlive: 15 * time.Second}).DialContext
	}
	loggedIn := func() {}
	connect := func(ctx context.Context, network, address string) (net.Conn, error) {
		nc, err := dial(ctx, network, cmp.Or(l.dialTo, address))
		if err != nil {
			return nil, err
		}
		c.net = nc
		c.stop = context.AfterFunc(ctx, func() { _ = c.hangUp() }) // may run at any time, so c.net must not be reassigned
		// go-mysql's context covers only the dial. Without a deadline, a frozen server would block the login forever.
		if cfg != nil {
			below := &tlsfault.LoginConn{Conn: nc}
			loggedIn = below.Accepted
			return NewTransport(below, nc), below.SetDeadline(deadline)
		}
		if network != "unix" {
			watch := &clearTextGuard{Conn: nc}
			loggedIn = watch.done
			return watch, watch.SetDeadline(deadline)
		}
		return nc, nc.SetDeadline(deadline)
	}
	var configure client.Option = func(lc *client.Conn) error {
		c.Conn = lc
		lc.SetAttributes(map[string]string{"program_name": l.Program})
		if cfg != nil {
			lc.SetTLSConfig(cfg)
		}
		return nil
	}
	conn, err := login(func() (*client.Conn, error) {
		return client.ConnectWithDialer(ctx, network(l.Address), l.Address, l.User, password, "", connect, configure)
	})
	if err == nil {
		loggedIn()
		c.Conn = conn
		err = c.setUpSession()
	}
	if err != nil {
		connErr.mysql57 = c.Conn != nil && mysqlsession.IsMySQL57(c.GetServerVersion())
		c.stop()
		if c.net != nil {
			c.net.Close()
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if !time.Now().Before(deadline) { // go-mysql reports the cause only as text
			return nil, fmt.Errorf("%w: %w", os.ErrDeadlineExceeded, err)
		}
		return nil, err
	}
	return c, nil
}

// setUpSession applies mysqlsession.Settings and ends a transaction that init_connect left open.
func (c *Conn) setUpSession() error {
	_, err := c.Execute(mysqlsession.Settings)
	if c.isVTGate(err) {
		return errVTGate
	}
	if err == nil && c.IsInTransaction() {
		_, err = c.Execute("COMMIT")
	}
	if err != nil {
		return fmt.Errorf("setting up the session: %w", err)
	}
	return nil
}

// pluginOf returns the authentication plugin that a go-mysql error names as unsupported.
func pluginOf(err error) (string, bool) {
	_, rest, found := strings.Cut(err.Error(), "auth plugin ")
	_, rest, quoted := strings.Cut(rest, "'")
	name, _, closed := strings.Cut(rest, "'")
	return name, found && quoted && closed
}

// errLoginResponse replaces go-mysql's panic on a response that it does not understand. That happens without TLS, when
// the server refuses to send the public key that encrypts the password.
var errLoginResponse = errors.New("unexpected response to the login")

// login calls connect and turns a panic into an error.
func login(connect func() (*client.Conn, error)) (c *client.Conn, err error) {
	defer func() {
		if p := recover(); p != nil {
			c, err = nil, fmt.Errorf("%w: %v", errLoginResponse, p)
		}
	}()
	return connect()
}

func network(address string) string {
	if strings.Contains(address, "/") {
		return "unix"
	}
	return "tcp"
}
