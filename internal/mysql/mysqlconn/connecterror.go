package mysqlconn

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/redact"
	"outbox-relay/internal/support/tlsfault"
)

// ConnectError is a failed connection or login. Its text says what happened, where, and what to do.
type ConnectError struct {
	Address string
	User    string
	Err     error

	password    string        // that was sent
	passwordKey string        // Login.PasswordKey
	tls         *tls.Config   // nil if TLS was not requested
	earlier     *ConnectError // the refusal that led MySQL to block the host or the account, if it is known
}

// Unwrap returns Err. If the fault is in the login and not in the network, Err is wrapped in a problem.FailedLogin, so
// that the status can list everything that fails because of this login as one problem.
func (e *ConnectError) Unwrap() error {
	if !e.needsBackoff() && !Refused(e.Err) && !errors.As(e.Err, new(*settingError)) {
		return e.Err
	}

	what, _ := e.explain()
	return &problem.FailedLogin{Err: e.Err, User: e.User, What: what, Steps: e.Advice(), BacksOff: e.needsBackoff()}
}

// errMySQL57 marks the error of a server that greeted as MySQL 5.7. Old builds end a handshake without an alert.
var errMySQL57 = errors.New("MySQL 5.7")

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
	codePluginNotLoaded = 1524 // ER_PLUGIN_IS_NOT_LOADED
	codeOfflineMode     = 3032 // ER_SERVER_OFFLINE_MODE
	codePasswordExpired = 1862 // ER_MUST_CHANGE_PASSWORD_LOGIN
	codeAccountLocked   = 3118 // ER_ACCOUNT_HAS_BEEN_LOCKED
	codeTLSRequired     = 3159 // ER_SECURE_TRANSPORT_REQUIRED
	codeAccountBlocked  = 3955 // ER_USER_ACCESS_DENIED_FOR_USER_ACCOUNT_BLOCKED_BY_PASSWORD_LOCK
)

// mariaDBCodes translates MariaDB's own codes for a refused login into MySQL's codes for the same conditions.
var mariaDBCodes = map[uint16]uint16{
	1820: codePasswordExpired, // ER_MUST_CHANGE_PASSWORD, which a statement gets after the login has succeeded
	4150: codeAccountBlocked,  // ER_USER_IS_BLOCKED
	4151: codeAccountLocked,   // ER_ACCOUNT_HAS_BEEN_LOCKED
}

// code returns MySQL's code for the server's refusal, or 0 if the server has sent no error. Every decision about a
// refusal uses this code, so that the advice and the backoff are the same on both servers.
func (e *ConnectError) code() uint16 {
	code := Code(e.Err)
	return cmp.Or(mariaDBCodes[code], code)
}

func (e *ConnectError) Error() string {
	what, _ := e.explain()
	return what + "; " + e.Advice().Line()
}

// Advice implements problem.Adviser.
func (e *ConnectError) Advice() problem.Steps {
	_, remedy := e.explain()
	if e.code() == codePluginNotLoaded {
		return problem.Steps{problem.Run(problem.Fix, remedy,
			"ALTER USER "+quote.SQL(e.User)+"@'%' IDENTIFIED WITH caching_sha2_password BY '<password>';")}
	}
	return problem.Hint(remedy)
}

func (e *ConnectError) explain() (what, remedy string) {
	var my *mysql.MyError
	var dns *net.DNSError
	var setting *settingError
	const address, tlsMode = "source.address", "source.tls.mode"
	server := "MySQL at " + e.Address
	plugin, named := pluginOf(e.Err)
	found, isTLS := tlsfault.Find(e.Err, "source.tls", address, e.tls)
	inHandshake := e.inHandshake()
	switch {
	case isTLS && found.Client():
		return server + " " + found.What, found.Do
	case isTLS:
		return "the certificate of " + server + " " + found.What, found.Do
	case errors.As(e.Err, &setting):
		return fmt.Sprintf("connecting to %s: %s", server, setting),
			tlsfault.FileRemedy(setting.key, setting.err, "check "+setting.key)
	case errors.As(e.Err, &my):
		what, remedy = e.refusal(my)
		if e.earlier != nil {
			earlier := *e.earlier
			earlier.passwordKey = e.passwordKey // that login may have been the checkpoint store's, which knows no key
			cause, correction := earlier.explain()
			what += "; the earlier logins failed because " + cause
			remedy = "unless you have already done so, " + correction + "; then " + remedy
		}
		return server + " " + what, remedy
	case errors.Is(e.Err, errVTGate):
		return server + " is Vitess's vtgate, through which neither mode works",
			"to read the tablets, list each shard's mysqld under sources, and name the tables vt_KEYSPACE.TABLE; " +
				"see docs/reference/servers.md#vitess"
	case errors.Is(e.Err, errLoginResponse):
		return fmt.Sprintf("%s does not accept the password of user %q without encryption", server, e.User),
			"set " + tlsMode + " to required or stricter"
	case isClearText(e.Err):
		return fmt.Sprintf("%s asks for the password of user %q in clear text, on a connection without TLS", server, e.User),
			"set " + tlsMode + " to verify-identity, or create the account with caching_sha2_password"
	case named:
		return fmt.Sprintf("%s requires the unsupported plugin %s for user %q", server, plugin, e.User),
			"create an account with CREATE USER ... IDENTIFIED WITH caching_sha2_password"
	case errors.As(e.Err, &dns):
		return fmt.Sprintf("MySQL host %q cannot be found: %s", dns.Name, dns.Err), "check " + address
	case errors.Is(e.Err, fs.ErrNotExist):
		return fmt.Sprintf("the MySQL socket %q does not exist", e.Address), "start the server or correct " + address
	case errors.Is(e.Err, syscall.ECONNREFUSED):
		return fmt.Sprintf("nothing listens at the MySQL address %s (connection refused)", e.Address),
			"start the server or correct " + address
	case isNoTLS(e.Err):
		return server + " does not support TLS, but " + tlsMode + " requires it",
			"enable TLS on the server or set " + tlsMode + " to preferred or disabled and remove any CA"
	case isTimeout(e.Err):
		return server + " does not answer in time", "check the server, any firewall, and " + address
	case inHandshake && (errors.Is(e.Err, errMySQL57) || strings.Contains(e.Err.Error(), "protocol version")):
		return fmt.Sprintf("%s fails the TLS handshake: %v", server, e.Err),
			"old builds of MySQL 5.7 do not support TLS 1.2; if this is one, upgrade it or set " + tlsMode + " to disabled"
	case inHandshake && strings.Contains(e.Err.Error(), "tls: "):
		return fmt.Sprintf("%s fails the TLS handshake: %v", server, e.Err), "check its tls_version and ssl_cipher"
	case inHandshake, errors.Is(e.Err, mysql.ErrBadConn):
		return server + " ends the connection during the login", "check its error log, init_connect and " + address
	}
	return fmt.Sprintf("%s cannot be reached: %v", server, e.Err), "check " + address + " and that the server is running"
}

// refusal describes the server's error response to the login.
func (e *ConnectError) refusal(my *mysql.MyError) (what, remedy string) {
	message, refuses := redact.Text(my.Message, e.password, e.User), fmt.Sprintf("refuses user %q: ", e.User)
	switch e.code() {
	case mysql.ER_ACCESS_DENIED_ERROR:
		if isIAMToken(e.password) {
			return refuses + message, "check that the IAM policy allows rds-db:connect for this user and region, " +
				"and that the account is IDENTIFIED WITH AWSAuthenticationPlugin"
		}
		hasCertificate := e.tls != nil && len(e.tls.Certificates) > 0 // which may replace the password
		if strings.Contains(my.Message, "(using password: NO)") && !hasCertificate {
			return refuses + "no password was given",
				"export MYSQL_PASSWORD if you use --mysql, and otherwise set source.password or source.password_file"
		}
		return refuses + message,
			"check source.user and " + cmp.Or(e.passwordKey, "source.password") + ", and " + e.requirements()
	case mysql.ER_ACCESS_DENIED_NO_PASSWORD_ERROR: // MariaDB responds so for some unknown users too
		return refuses + message, "check source.user, because the account may not exist, " +
			"or may accept logins only through the Unix socket; the relay needs an account with a password"
	case codePluginNotLoaded: // 8.4 turns mysql_native_password off, and can respond so for an unknown user too
		return refuses + message, "check source.user, because the account may not exist; " +
			"if it does exist, move it to the default plugin with"
	case codeAccountLocked:
		return refuses + "the account is locked", "unlock it with ALTER USER ... ACCOUNT UNLOCK"
	case codeAccountBlocked:
		return refuses + "the account is locked after too many wrong passwords " +
				"(FAILED_LOGIN_ATTEMPTS, or max_password_errors on MariaDB)",
			"make sure that every relay has the current password, and unlock the account with ALTER USER ... ACCOUNT UNLOCK"
	case codePasswordExpired:
		return refuses + "the password has expired", "set a new one with ALTER USER ... IDENTIFIED BY"
	case codeTLSRequired:
		return "accepts encrypted connections only", "set source.tls.mode to required or stricter"
	case codeHostNotAllowed:
		return "has no account for this host: " + message, "create one with CREATE USER"
	case codeHostBlocked: // the server refuses before it sends its version, so the advice has both statements
		return "blocks this host after many failed connections, which an expired or untrusted certificate can cause",
			"unblock the host with TRUNCATE TABLE performance_schema.host_cache, or with FLUSH HOSTS on MariaDB"
	case codeOfflineMode:
		return "is in offline mode", "turn off offline_mode when maintenance is over"
	case mysql.ER_USER_LIMIT_REACHED, mysql.ER_TOO_MANY_USER_CONNECTIONS:
		return refuses + message, "raise that limit with ALTER USER ... WITH"
	case mysql.ER_CON_COUNT_ERROR:
		return "has too many connections (max_connections)", "close some connections or raise the limit"
	}
	if AccessDenied(my) {
		return fmt.Sprintf("%serror %d: %s", refuses, my.Code, message),
			"check source.user and " + cmp.Or(e.passwordKey, "source.password")
	}
	return fmt.Sprintf("refuses the connection: error %d: %s", my.Code, message), "see the server's error log"
}

// requirements names what an account can require besides the password. The server does not say which check failed.
func (e *ConnectError) requirements() string {
	switch {
	case e.tls == nil:
		return "whether the account requires TLS (REQUIRE SSL): see source.tls.mode"
	case len(e.tls.Certificates) == 0:
		return "whether the account requires a certificate (REQUIRE X509): see source.tls.cert and source.tls.key"
	}
	return "that the account accepts the certificate in source.tls.cert"
}

// Lasting reports whether the error is permanent: a wrong name, password or certificate. A starting relay exits on
// such an error. One that has been connected keeps trying, since credentials get rotated. An unreadable password or
// TLS file is transient: a secret store can be down for a while.
func (e *ConnectError) Lasting() bool {
	var dns *net.DNSError
	switch {
	case Refused(e.Err):
		switch e.code() {
		case codeAccountLocked, codePasswordExpired, codeTLSRequired, codeHostNotAllowed, codePluginNotLoaded,
			codeAccountBlocked:
			return true
		}
		return AccessDenied(e.Err)
	case errors.As(e.Err, &dns):
		return dns.IsNotFound
	case errors.Is(e.Err, errVTGate):
		return true
	}
	_, secured := tlsfault.Find(e.Err, "", "", nil)
	_, named := pluginOf(e.Err)
	return secured || named || isNoTLS(e.Err) || isClearText(e.Err) || errors.Is(e.Err, errLoginResponse)
}

// LoginRefused reports whether err is a permanent failure to log in to a server that responded. A host name that does
// not resolve is not such a failure, because Kubernetes removes the name of a pod that is down.
func LoginRefused(err error) bool {
	e, ok := errors.AsType[*ConnectError](err)
	return ok && e.Lasting() && !errors.As(e.Err, new(*net.DNSError))
}

// needsBackoff reports whether the same login would fail again until someone changes a setting or a file.
func (e *ConnectError) needsBackoff() bool {
	return LoginRefused(e) || e.lockedOut() || e.inHandshake() && strings.Contains(e.Err.Error(), "tls: ")
}

// lockedOut reports whether MySQL refuses this host or this account, whatever the credentials are.
func (e *ConnectError) lockedOut() bool {
	return e.blockedByFailures() || e.code() == codeAccountLocked
}

// blockedByFailures reports whether earlier failed logins, rather than an administrator, have caused the lockout.
func (e *ConnectError) blockedByFailures() bool {
	return e.code() == codeHostBlocked || e.code() == codeAccountBlocked
}

// inHandshake reports whether the login failed in the function in which go-mysql starts TLS.
func (e *ConnectError) inHandshake() bool {
	return e.tls != nil && strings.Contains(e.Err.Error(), "writeAuthHandshake")
}

// ServerError converts another driver's error for a login into the error that go-mysql would have returned. The result
// keeps the message of err, and still matches it.
func ServerError(err error, code uint16, state, message string) error {
	return explained{reason: err, cause: &mysql.MyError{Code: code, State: state, Message: message}}
}

// isClearText matches the error's text, because go-mysql does not wrap read errors.
func isClearText(err error) bool { return strings.Contains(err.Error(), ErrClearText.Error()) }

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()
}
