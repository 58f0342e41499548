package mysqlstore

import (
	"context"
	"errors"
	"testing"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/sandbox"
)

// MariaDB accepts the login and SET statements, and refuses only what comes after them.
//
//tier:long
func TestAnExpiredPasswordOnMariaDBIsARefusedLogin(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "mariadb-11.8"})
	sandbox.Require(t, m.Exec(t.Context(), "CREATE USER expired IDENTIFIED BY 'old' PASSWORD EXPIRE"))
	login := mysqlconn.Login{
		Address: m.Addr(), User: "expired", Password: func(context.Context) (string, error) { return "old", nil },
	}

	_, ofSource := mysqlconn.Dial(t.Context(), login)
	_, ofStore := dial(t.Context(), login, time.Minute)
	for name, err := range map[string]error{"the source": ofSource, "the store": ofStore} {
		if failed, ok := errors.AsType[*problem.FailedLogin](err); !ok || !failed.BacksOff {
			t.Errorf("the login of %s does not back off: %v", name, err)
		}
	}
}
