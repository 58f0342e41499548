package mysqlstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/tlsfault"
)

// MySQL error numbers.
const (
	codeDatabaseDenied = 1044 // ER_DBACCESS_DENIED_ERROR
	codeLoginDenied    = 1045 // ER_ACCESS_DENIED_ERROR
	codeNoSchema       = 1049 // ER_BAD_DB_ERROR
	codeTableExists    = 1050 // ER_TABLE_EXISTS_ERROR
	codeNoColumn       = 1054 // ER_BAD_FIELD_ERROR
	codeDuplicate      = 1062 // ER_DUP_ENTRY
	codeSyntax         = 1064 // ER_PARSE_ERROR
	codeTableDenied    = 1142 // ER_TABLEACCESS_DENIED_ERROR
	codeNoTable        = 1146 // ER_NO_SUCH_TABLE
	codeLockWait       = 1205 // ER_LOCK_WAIT_TIMEOUT
	codeDeadlock       = 1213 // ER_LOCK_DEADLOCK
	codePrivilege      = 1227 // ER_SPECIFIC_ACCESS_DENIED_ERROR
	codeOptionPrevents = 1290 // ER_OPTION_PREVENTS_STATEMENT: --read-only, --super-read-only
	codeReadOnlyMode   = 1836 // ER_READ_ONLY_MODE
	codeTLSRequired    = 3159 // ER_SECURE_TRANSPORT_REQUIRED
	codeIdleTimeout    = 4031 // ER_CLIENT_INTERACTION_TIMEOUT
)

var errReadOnly = errors.New("is read-only")

// code returns the server's error number, or 0 if err does not come from the server.
func code(err error) uint16 {
	if my, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return my.Number
	}
	return mysqlconn.Code(err) // during a backoff, the refusal may come from a go-mysql connection
}

func isMissing(err error) bool { return code(err) == codeNoTable || code(err) == codeNoSchema }

// isDenied reports whether the account lacks a global privilege.
func isDenied(err error) bool { return code(err) == codePrivilege }

// isDisconnect reports whether the connection is broken.
func isDisconnect(err error) bool {
	if err == nil || errors.Is(err, checkpoint.ErrFenced) {
		return false
	}
	return code(err) == 0 || code(err) == codeIdleTimeout
}

// failed returns err as a *checkpoint.Error. It drops the connection, so that the next call chooses a server again.
func (s *Store) failed(ctx context.Context, op string, err error) error {
	if s.server != nil {
		s.version = s.server.version
	}
	s.disconnect()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var e *checkpoint.Error
	if !errors.As(err, &e) {
		e = &checkpoint.Error{Err: s.explain(err)}
		hint, passing := s.classify(err)
		e.Steps, e.Passing = problem.Hint(hint), passing
		e.Denied = code(err) == codeLoginDenied || mysqlconn.AccessDenied(err)
		if code(err) == codeDatabaseDenied || code(err) == codeTableDenied {
			e.Advise(s.grantSteps()...).Denied = true
		}
	}
	e.Op, e.Path = op, s.path()
	return e
}

// explain replaces the driver's message for a lock or a broken connection.
func (s *Store) explain(err error) error {
	switch {
	case code(err) == codeLockWait:
		return mysqlconn.Locked(s.version, err)
	case errors.Is(err, mysql.ErrInvalidConn), errors.Is(err, driver.ErrBadConn):
		return mysqlconn.Lost(err)
	}
	return err
}

// classify returns the remedy for an error, and whether a retry can help.
func (s *Store) classify(err error) (hint string, transient bool) {
	if errors.Is(err, errReadOnly) || code(err) == codeOptionPrevents || code(err) == codeReadOnlyMode {
		return "a read-only server cannot store the checkpoint: if it is the primary, make it writable; " +
			"otherwise add the primary to the address list, or set checkpoint.address to a writable server", true
	}
	switch code(err) {
	case 0:
		return s.connectHint(err), true
	case codeLoginDenied:
		return "check the user and password, and whether the account requires TLS or a client certificate", false
	case codeTLSRequired:
		return "the server accepts encrypted connections only: set tls.mode to required or stricter", false
	case codeDatabaseDenied, codeTableDenied:
		return s.grantSteps().Line(), false
	case codeNoColumn:
		return "the table belongs to another program: set checkpoint.table to another name", false
	}
	// The hint is empty for a lock wait, a shutdown, a killed query or a full disk.
	return s.loginHint(err), !mysqlconn.AccessDenied(err)
}

// loginHint returns the cause and the remedy of a failed login for which the store has no message of its own, such as
// a locked account or a blocked host. It returns "" for other errors.
func (s *Store) loginHint(err error) string {
	login, ok := errors.AsType[*problem.FailedLogin](err)
	if !ok {
		return ""
	}

	remedy := login.Steps.Line()
	if !s.o.OnSource {
		remedy = strings.ReplaceAll(remedy, "source.", "checkpoint.")
	}
	return login.What + "; " + remedy
}

// grantSteps returns the steps for an account that lacks a privilege on the store's table.
func (s *Store) grantSteps() problem.Steps {
	grant := fmt.Sprintf("GRANT SELECT, INSERT, UPDATE, DELETE, CREATE ON %s.* TO %s@'%%';",
		sqlname.Quote(s.o.Schema), quote.SQL(s.o.User))
	create := "CREATE DATABASE IF NOT EXISTS " + sqlname.Quote(s.o.Schema) + "; " +
		strings.NewReplacer("\n  ", " ", "\n)", " )").Replace(CreateTable(s.o.Schema, s.o.Table))
	return problem.Steps{
		problem.Run(problem.Fix, "run", grant),
		problem.Run(problem.Fix, "or grant the same privileges without CREATE, and create the table yourself with",
			create+";"),
	}
}

// connectHint returns the remedy for a failed connection. The settings that it names are those of checkpoint.address
// or, without one, of the source.
func (s *Store) connectHint(err error) string {
	var setting *settingError
	switch {
	case errors.As(err, &setting):
		return "check " + setting.key
	case errors.Is(err, mysql.ErrCleartextPassword):
		return "a cleartext password is only sent over TLS: set tls.mode to verify-identity"
	case errors.Is(err, mysql.ErrNoTLS):
		return "enable TLS on the server, or set tls.mode to preferred or disabled and remove any CA"
	}
	var own *tls.Config
	if s.o.TLS != nil {
		own, _ = s.o.TLS("") // an unreadable file is reported at the next login
	}
	if f, ok := tlsfault.Find(err, "tls", "the address", own); ok {
		if f.Client() {
			return "the server " + f.What + ": " + f.Do
		}
		return "the certificate " + f.What + ": " + f.Do
	}
	return cmp.Or(s.loginHint(err), "check that the server is running and can be reached")
}

// loginError is a failed login. During a backoff, the refusal may come from a go-mysql connection, whose message
// starts with the name of one of that driver's functions. loginError omits that name.
type loginError struct{ err error }

func (e loginError) Unwrap() error { return e.err }

func (e loginError) Error() string {
	return strings.Replace(e.err.Error(), "handleAuthResult: ", "", 1)
}

// settingError reports a password or TLS file that cannot be read.
type settingError struct {
	what, key string
	err       error
}

func (e *settingError) Unwrap() error { return e.err }
func (e *settingError) Error() string { return e.what + " cannot be read: " + e.err.Error() }
