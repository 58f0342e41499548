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
	credentials, err := l.readCredentials(ctx)
	if err != nil {
		return nil, l.connectError(credentials, err)
	}

	var c *Conn
	if failure := Attempt(ctx, l, credentials, func(credentials Credentials, deadline time.Time) (err error) {
		c, err = l.dial(ctx, credentials, deadline)
		return err
	}); failure != nil {
		return nil, failure
	}
	return c, nil
}

// Attempt calls connect, which must log in with the credentials before the deadline, and returns why that failed. Every
// login goes through Attempt, whichever driver makes it. While a backoff lasts, Attempt returns the last refusal
// instead of calling connect.
func Attempt(ctx context.Context, l Login, c Credentials, connect func(Credentials, time.Time) error) *ConnectError {
	timeout := cmp.Or(l.Timeout, DefaultTimeout)
	deadline := time.Now().Add(timeout)
	login := func() *ConnectError {
		used := c
		err := connect(used, deadline)
		if err != nil && l.TLSOptional && isNoTLS(err) {
			used.TLS = nil
			err = connect(used, deadline)
		}
		if err != nil {
			return l.connectError(used, err)
		}
		return nil
	}

	backoff := backoffs.Load()
	if backoff == nil {
		return login()
	}

	patience, cancel := context.WithTimeout(ctx, timeout/3)
	defer cancel()
	failure := backoff.try(patience, accountKey{l.resolvedAddress(patience), l.User}, c, login)
	if failure != nil { // the refusal may come from another connection, with other settings
		failure.Address, failure.passwordKey = l.At(), l.PasswordKey
	}
	return failure
}

func (l Login) connectError(c Credentials, err error) *ConnectError {
	return &ConnectError{
		Address: l.At(), User: l.User, Err: redact.Error(err, c.Password, l.User),
		password: c.Password, passwordKey: l.PasswordKey, tls: c.TLS,
	}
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

// readCredentials reads the TLS files and the password, which may have changed since the last login.
func (l Login) readCredentials(ctx context.Context) (c Credentials, err error) {
	if l.TLS != nil {
		if c.TLS, err = l.TLS(mysqlsession.TLSHost(l.Address)); err != nil {
			return Credentials{}, &settingError{what: "a TLS file", key: "source.tls", err: err}
		}
	}

	if l.Password != nil {
		to := mysqlsession.Target{Address: l.Address, TLSRequired: c.TLS != nil && !l.TLSOptional}
		if c.Password, err = l.Password(mysqlsession.WithTarget(ctx, to)); err != nil {
			if ctx.Err() != nil {
				return Credentials{}, ctx.Err()
			}
			key := mysqlsession.PasswordSetting(err, cmp.Or(l.PasswordKey, "source.password_file and source.password_command"))
			return Credentials{}, &settingError{what: "the password", key: key, err: err}
		}
	}
	return c, nil
}

// dial makes one attempt.
func (l Login) dial(ctx context.Context, credentials Credentials, deadline time.Time) (*Conn, error) {
	cfg, password := credentials.TLS, credentials.Password
	c := &Conn{login: l, stop: func() bool { return true }, queryLimit: mysqlsession.QueryLimit}
	dial := l.Dial
	if dial == nil {
		dial = (&net.Dialer{Deadline: deadline, KeepAlive: 15 * time.Second}).DialContext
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
		if c.Conn != nil && c.MySQL57() {
			err = explained{reason: err, cause: errMySQL57}
		}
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
	// MariaDB reports an expired password only at the first statement other than SET, which must be part of the login.
	if err == nil && (c.IsInTransaction() || c.MariaDB()) {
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
