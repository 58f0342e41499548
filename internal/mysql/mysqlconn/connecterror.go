package mysqlconn

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/support/redact"
	"outbox-relay/internal/support/tlsfault"
)

// ConnectError is a failed connection or login. Its text says what happened, where, and what to do.
type ConnectError struct {
	Address string
	User    string
	Err     error

	password               string // that was sent
	passwordKey            string // Login.PasswordKey
	encrypted, certificate bool   // TLS was requested; a client certificate was configured
	mysql57                bool   // by its greeting; old builds end a handshake without an alert
}

func (e *ConnectError) Unwrap() error { return e.Err }

// settingError is a part of the login that cannot be read: a password or a certificate file.
type settingError struct {
	what, key string
	err       error
}

func (e *settingError) Unwrap() error { return e.err }
func (e *settingError) Error() string { return e.what + " cannot be read: " + e.err.Error() }

// Login error codes that go-mysql has no names for.
const (
	codeHostBlocked     = 1129 // ER_HOST_IS_BLOCKED
	codeHostNotAllowed  = 1130 // ER_HOST_NOT_PRIVILEGED
	codeOfflineMode     = 3032 // ER_SERVER_OFFLINE_MODE
	codePasswordExpired = 1862 // ER_MUST_CHANGE_PASSWORD_LOGIN
	codeAccountLocked   = 3118 // ER_ACCOUNT_HAS_BEEN_LOCKED
	codeTLSRequired     = 3159 // ER_SECURE_TRANSPORT_REQUIRED
)

func (e *ConnectError) Error() string {
	var my *mysql.MyError
	var dns *net.DNSError
	var setting *settingError
	const address, tlsMode = "source.address", "source.tls.mode"
	server := "MySQL at " + e.Address
	plugin, named := pluginOf(e.Err)
	problem, isTLS := tlsfault.Find(e.Err, "source.tls", address, e.certificate)
	inHandshake := e.encrypted && strings.Contains(e.Err.Error(), "writeAuthHandshake") // go-mysql starts TLS there
	switch {
	case isTLS && problem.Client():
		return fmt.Sprintf("%s %s; %s", server, problem.What, problem.Do)
	case isTLS:
		return fmt.Sprintf("the certificate of %s %s; %s", server, problem.What, problem.Do)
	case errors.As(e.Err, &setting):
		return fmt.Sprintf("connecting to %s: %s; check %s", server, setting, setting.key)
	case errors.As(e.Err, &my):
		return server + " " + e.refusal(my)
	case errors.Is(e.Err, errVTGate):
		return fmt.Sprintf("%s is Vitess's vtgate, through which neither mode works; to read the tablets, list each "+
			"shard's mysqld under sources, and name the tables vt_KEYSPACE.TABLE; see docs/reference/servers.md#vitess",
			server)
	case errors.Is(e.Err, errLoginResponse):
		return fmt.Sprintf("%s takes no password for user %q without encryption; set %s to required or stricter",
			server, e.User, tlsMode)
	case isClearText(e.Err):
		return fmt.Sprintf("%s asks for the password of user %q in clear text, on a connection without TLS; "+
			"set %s to verify-identity, or create the account with caching_sha2_password", server, e.User, tlsMode)
	case named:
		return fmt.Sprintf("%s requires the unsupported plugin %s for user %q; "+
			"create an account with CREATE USER ... IDENTIFIED WITH caching_sha2_password", server, plugin, e.User)
	case errors.As(e.Err, &dns):
		return fmt.Sprintf("MySQL host %q cannot be found: %s; check %s", dns.Name, dns.Err, address)
	case errors.Is(e.Err, fs.ErrNotExist):
		return fmt.Sprintf("the MySQL socket %q does not exist; start the server or correct %s", e.Address, address)
	case errors.Is(e.Err, syscall.ECONNREFUSED):
		return fmt.Sprintf("nothing listens at the MySQL address %s (connection refused); "+
			"start the server or correct %s", e.Address, address)
	case isNoTLS(e.Err):
		return fmt.Sprintf("%s offers no TLS but %s demands it; "+
			"enable TLS on the server or set %[2]s to preferred or disabled", server, tlsMode)
	case isTimeout(e.Err):
		return fmt.Sprintf("%s does not answer in time; check the server, any firewall, and %s", server, address)
	case inHandshake && (e.mysql57 || strings.Contains(e.Err.Error(), "protocol version")):
		return fmt.Sprintf("%s fails the TLS handshake: %v; if it lacks TLS 1.2, as old builds of MySQL 5.7 do, "+
			"upgrade it or set %s to disabled", server, e.Err, tlsMode)
	case inHandshake && strings.Contains(e.Err.Error(), "tls: "):
		return fmt.Sprintf("%s fails the TLS handshake: %v; check its tls_version and ssl_cipher", server, e.Err)
	case inHandshake, errors.Is(e.Err, mysql.ErrBadConn):
		return fmt.Sprintf("%s ends the connection during the login; check its error log, init_connect and %s",
			server, address)
	}
	return fmt.Sprintf("%s cannot be reached: %v; check %s and that the server is running", server, e.Err, address)
}

// refusal describes the server's error response to the login.
func (e *ConnectError) refusal(my *mysql.MyError) string {
	message, refuses := redact.Text(my.Message, e.password, e.User), fmt.Sprintf("refuses user %q: ", e.User)
	switch my.Code {
	case mysql.ER_ACCESS_DENIED_ERROR:
		if strings.Contains(e.password, "X-Amz-Signature=") { // an IAM token
			return refuses + message + "; check that the IAM policy allows rds-db:connect for this user and region, " +
				"and that the account is IDENTIFIED WITH AWSAuthenticationPlugin"
		}
		return refuses + message + "; check source.user and " + cmp.Or(e.passwordKey, "source.password") +
			", and " + e.requirements()
	case codeAccountLocked:
		return refuses + "the account is locked; unlock it with ALTER USER ... ACCOUNT UNLOCK"
	case codePasswordExpired:
		return refuses + "the password has expired; set a new one with ALTER USER ... IDENTIFIED BY"
	case codeTLSRequired:
		return "accepts encrypted connections only; set source.tls.mode to required or stricter"
	case codeHostNotAllowed:
		return "has no account for this host: " + message + "; create one with CREATE USER"
	case codeHostBlocked:
		return "blocks this host after many failed connections; " +
			"unblock it with TRUNCATE TABLE performance_schema.host_cache"
	case codeOfflineMode:
		return "is in offline mode; run SET GLOBAL offline_mode = OFF when maintenance is over"
	case mysql.ER_USER_LIMIT_REACHED, mysql.ER_TOO_MANY_USER_CONNECTIONS:
		return refuses + message + "; raise that limit with ALTER USER ... WITH"
	case mysql.ER_CON_COUNT_ERROR:
		return "has no connection left (max_connections); close some or raise the limit"
	}
	return fmt.Sprintf("refuses the connection: error %d: %s; see the server's error log", my.Code, message)
}

// requirements names what an account can require besides the password. The server does not say which check failed.
func (e *ConnectError) requirements() string {
	switch {
	case !e.encrypted:
		return "whether the account requires TLS (REQUIRE SSL): see source.tls.mode"
	case !e.certificate:
		return "whether the account requires a certificate (REQUIRE X509): see source.tls.cert and source.tls.key"
	}
	return "that the account accepts the certificate in source.tls.cert"
}

// Lasting reports whether the error is permanent: a wrong name, password or certificate. A starting relay exits on
// such an error. One that has been connected keeps trying, since credentials get rotated. An unreadable password or
// TLS file is transient: a secret store can be down for a while.
func (e *ConnectError) Lasting() bool {
	var my *mysql.MyError
	var dns *net.DNSError
	switch {
	case errors.As(e.Err, &my):
		switch my.Code {
		case mysql.ER_ACCESS_DENIED_ERROR, codeAccountLocked, codePasswordExpired, codeTLSRequired, codeHostNotAllowed:
			return true
		}
		return false
	case errors.As(e.Err, &dns):
		return dns.IsNotFound
	case errors.Is(e.Err, errVTGate):
		return true
	}
	_, secured := tlsfault.Find(e.Err, "", "", false)
	_, named := pluginOf(e.Err)
	return secured || named || isNoTLS(e.Err) || isClearText(e.Err) || errors.Is(e.Err, errLoginResponse)
}

// isClearText matches the error's text, because go-mysql does not wrap read errors.
func isClearText(err error) bool { return strings.Contains(err.Error(), errClearText.Error()) }

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()
}
