package binlog

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/client"

	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/redact"
	"outbox-relay/internal/support/tlsfault"
)

// Login says how to reach a MySQL server. Every connection of the relay uses one.
type Login struct {
	Address  string // host:port, or the path of a socket
	User     string
	Password func(context.Context) (string, error) // asked at each connect; nil means no password
	// PasswordKey is the setting that errors name for the password; empty means source.password.
	PasswordKey string
	// TLS gives the settings for a host at each connect, so that renewed certificates are picked up; nil, or a nil result, means plain text.
	TLS func(host string) (*tls.Config, error)
	// TLSOptional goes on in plain text with a server that has no TLS.
	TLSOptional bool
	Program     string // shown to operators in performance_schema.session_connect_attrs
	Timeout     time.Duration
	// FilePositions makes positions binlog files and offsets on a MySQL server whose gtid_mode is not ON.
	FilePositions bool
	// Dial replaces the network in tests; nil means TCP or a unix socket.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Lookup replaces the resolver of names in tests; nil means the system's, or none with Dial.
	Lookup func(ctx context.Context, host string) (ips []string, err error)

	dialTo string // one of the IP addresses, with port, that Address stands for; empty where it is one server
}

// At is what errors and logs call the server: its address, and which one of several that a name stands for.
func (l Login) At() string {
	if l.dialTo == "" {
		return l.Address
	}
	return l.Address + " (" + l.dialTo + ")"
}

// Endpoint returns the arguments for net.Dial. In a login from a Tour, the address may be one IP address of a name.
func (l Login) Endpoint() (networkName, address string) {
	return network(l.Address), cmp.Or(l.dialTo, l.Address)
}

const defaultConnectTimeout = 10 * time.Second

// Conn is an authenticated MySQL connection for a few small statements. Not for concurrent use.
// Closing is always immediate: it closes the socket.
type Conn struct {
	*client.Conn
	net   net.Conn // the TCP connection, below TLS
	login Login
	stop  func() bool
	rows  *bufio.Reader // of results that are read row by row; nil before the first one
}

// Close closes the socket. Calls that wait on it return at once.
func (c *Conn) Close() error {
	c.stop()
	return c.net.Close()
}

// errEnded says that the server ended an idle session: because of its wait_timeout, a KILL, or a shutdown.
var errEnded = errors.New("the server ended the session")

// Idle blocks for d while no statement is under way. It returns early, with an error, when the connection ends: at once, and not with the next
// statement.
func (c *Conn) Idle(ctx context.Context, d time.Duration) error {
	if err := c.net.SetReadDeadline(time.Now().Add(d)); err != nil {
		return err
	}
	var b [1]byte
	n, err := c.Read(b[:]) // below the library's buffer, which is empty between statements
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case n > 0, errors.Is(err, io.EOF):
		return errEnded
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	}
	return err
}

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

func isNoTLS(err error) bool { return strings.Contains(err.Error(), "does not support TLS") }

// dial makes one attempt and notes in fault how it is made.
func (l Login) dial(ctx context.Context, secure bool, connErr *ConnectError) (*Conn, error) {
	timeout := l.Timeout
	if timeout == 0 {
		timeout = defaultConnectTimeout
	}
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
	connErr.encrypted, connErr.certificate = cfg != nil, cfg != nil && len(cfg.Certificates) > 0
	c := &Conn{login: l, stop: func() bool { return true }}
	deadline := time.Now().Add(timeout)
	dial := l.Dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: timeout, KeepAlive: 15 * time.Second}).DialContext
	}
	loggedIn := func() {}
	conn, err := login(func() (*client.Conn, error) {
		return client.ConnectWithDialer(ctx, network(l.Address), l.Address, l.User, password, "", func(ctx context.Context, network, address string) (net.Conn, error) {
			if l.dialTo != "" {
				address = l.dialTo
			}
			nc, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			c.net = nc
			c.stop = context.AfterFunc(ctx, func() { nc.Close() })
			// The library's context covers the dial only: without a deadline a frozen server would hold the handshake for ever.
			if cfg != nil {
				below := &tlsfault.LoginConn{Conn: nc}
				loggedIn = below.Accepted
				return below, below.SetDeadline(deadline)
			}
			if network != "unix" {
				watch := &clearTextGuard{Conn: nc}
				loggedIn = watch.done
				return watch, watch.SetDeadline(deadline)
			}
			return nc, nc.SetDeadline(deadline) // never assigned anew: the function above may run at any time
		}, func(lc *client.Conn) error {
			lc.SetAttributes(map[string]string{"program_name": l.Program})
			if cfg != nil {
				lc.SetTLSConfig(cfg)
			}
			return nil
		})
	})
	if err == nil {
		loggedIn()
		c.Conn = conn
		err = c.setUpSession()
	}
	if err != nil {
		c.stop()
		if c.net != nil {
			c.net.Close()
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if !time.Now().Before(deadline) { // the library gives the cause as text only
			return nil, fmt.Errorf("%w: %w", os.ErrDeadlineExceeded, err)
		}
		return nil, err
	}
	return c, nil
}

// setUpSession applies mysqlsession.Settings and ends a transaction that init_connect left open.
func (c *Conn) setUpSession() error {
	_, err := c.Execute(mysqlsession.Settings)
	if err == nil && c.IsInTransaction() {
		_, err = c.Execute("COMMIT")
	}
	if err != nil {
		return fmt.Errorf("setting up the session: %w", err)
	}
	return nil
}

// clearSwitch is how a server asks for the password as it is (protocol packet AuthSwitchRequest).
var clearSwitch = []byte("\xfemysql_clear_password\x00")

// errClearText is the refusal to send a password that everybody on the way could read. The library would send it.
var errClearText = errors.New("the server asks for the password in clear text")

// clearTextGuard looks at what the server says during a login without TLS.
type clearTextGuard struct {
	net.Conn
	loggedIn bool // the login is over
	received []byte
}

// Read implements net.Conn.
func (g *clearTextGuard) Read(b []byte) (int, error) {
	n, err := g.Conn.Read(b)
	if g.loggedIn {
		return n, err
	}
	g.received = append(g.received, b[:n]...)
	if bytes.Contains(g.received, clearSwitch) {
		return 0, errClearText
	}
	if len(g.received) > 1<<16 { // a login is short
		g.received = g.received[len(g.received)-len(clearSwitch):]
	}
	return n, err
}

// done ends the look at the stream.
func (g *clearTextGuard) done() { g.loggedIn, g.received = true, nil }

// pluginOf is the plugin for passwords that an error of the library names as one that it does not speak.
func pluginOf(err error) (string, bool) {
	_, rest, found := strings.Cut(err.Error(), "auth plugin ")
	_, rest, quoted := strings.Cut(rest, "'")
	name, _, closed := strings.Cut(rest, "'")
	return name, found && quoted && closed
}

// errLoginResponse is a panic of the library at an answer that it does not understand. It happens where a server refuses to give the key that encrypts
// a password on a connection without TLS.
var errLoginResponse = errors.New("unexpected response to the login")

// login calls the library and survives it.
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
