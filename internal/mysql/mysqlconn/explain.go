package mysqlconn

import (
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
)

// explained is an error of the server or the driver under a message for operators.
type explained struct {
	reason error
	cause  error
}

func (e explained) Error() string { return e.reason.Error() }

func (e explained) Unwrap() []error { return []error{e.reason, e.cause} }

var (
	errTooSlow = errors.New("the server ended a statement that took too long")
	errSilent  = errors.New("the server did not respond in time")
	errLost    = errors.New("the connection to the server was lost")
)

// Locked returns the error for a wait that another session's lock made fail, with the steps that find that session.
func Locked(version string, cause error) error {
	return problem.Wrap(explained{problem.ErrLocked, cause},
		problem.Do("wait for the backup, migration or transaction that holds it, or end that"),
		problem.Run(problem.Find, "to see the holder, run as an administrator", mysqlsession.LockHoldersSQL(version)))
}

// Lost returns the error for a connection that broke during a statement.
func Lost(cause error) error { return explained{errLost, cause} }

// explain replaces the message of a lock wait, a timeout or a broken connection. The result still matches err.
func (c *Conn) explain(err error) error {
	switch {
	case LockConflict(err):
		return Locked(c.GetServerVersion(), err)
	case TimedOut(err):
		return explained{errTooSlow, err}
	case isFarewell(err):
		return explained{errEnded, errors.Join(mysql.ErrBadConn, err)}
	case !isDisconnect(err):
		return err
	case !c.deadline.IsZero() && !time.Now().Before(c.deadline):
		return explained{errSilent, err}
	}
	return Lost(err)
}

// isFarewell reports whether the response to a statement was the error that MySQL sends, unasked, before it closes an
// idle session. That packet has the wrong sequence number for a response, and go-mysql has no error type for this.
func isFarewell(err error) bool {
	return err != nil && !Refused(err) && strings.Contains(err.Error(), "invalid sequence")
}

func isDisconnect(err error) bool {
	return Broken(err) || errors.As(err, new(*net.OpError)) || errors.Is(err, io.EOF) ||
		errors.Is(err, io.ErrUnexpectedEOF)
}
