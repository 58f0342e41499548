package mysqlstore

import (
	"context"
	"errors"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/sandbox"
)

// With an expired password, MariaDB accepts the login and SET statements, and refuses only what comes after them. An
// account for the Unix socket gets error 1698 instead of 1045.
//
//tier:long
func TestMariaDBsOwnWaysToRefuseALoginAreRecognized(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "mariadb-11.8"})
	sandbox.Require(t, m.Exec(t.Context(), "CREATE USER expired IDENTIFIED BY 'old' PASSWORD EXPIRE",
		"CREATE USER socket_only IDENTIFIED VIA unix_socket"))

	for user, denied := range map[string]bool{"expired": false, "socket_only": true} {
		login := mysqlconn.Login{
			Address: m.Addr(), User: user, Password: func(context.Context) (string, error) { return "old", nil },
		}
		_, ofStore := dial(t.Context(), login, time.Minute)
		_, ofSource := mysqlconn.Dial(t.Context(), login)
		for name, err := range map[string]error{"the source": ofSource, "the store": ofStore} {
			if failed, ok := errors.AsType[*problem.FailedLogin](err); !ok || !failed.BacksOff {
				t.Errorf("the login of %s as %s does not back off: %v", name, user, err)
			}
		}

		failure, _ := errors.AsType[*checkpoint.Error](new(Store).failed(t.Context(), "loading checkpoint", ofStore))
		if failure.Denied != denied || failure.Passing == denied {
			t.Errorf("%s: denied %t, transient %t: %v", user, failure.Denied, failure.Passing, failure)
		}
	}
}
