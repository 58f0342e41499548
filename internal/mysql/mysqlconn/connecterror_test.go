package mysqlconn

import (
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"
)

func TestRefusedIAMTokenDoesNotBlameThePassword(t *testing.T) {
	t.Parallel()
	e := &ConnectError{
		Err: mysql.NewError(mysql.ER_ACCESS_DENIED_ERROR, "denied"), password: "db:3306?Action=connect&X-Amz-Signature=1",
	}
	if got := e.Error(); strings.Contains(got, "source.password") || !strings.Contains(got, "rds-db:connect") {
		t.Error(got)
	}
}

func TestMariaDBRefusesALoginLikeMySQL(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ofMySQL, ofMariaDB uint16
		lockedOut          bool
	}{
		"a locked account":         {3118, 4151, true},
		"too many wrong passwords": {3955, 4150, true},
		"an expired password":      {1862, 1820, false},
	} {
		like := &ConnectError{Err: mysql.NewError(c.ofMySQL, "refused")}
		e := &ConnectError{Err: mysql.NewError(c.ofMariaDB, "refused")}
		if !e.Lasting() || !e.needsBackoff() || e.lockedOut() != c.lockedOut {
			t.Errorf("%s: permanent %t, backs off %t, locked out %t", name, e.Lasting(), e.needsBackoff(), e.lockedOut())
		}
		if e.Error() != like.Error() {
			t.Errorf("%s: the message is %q, want %q", name, e.Error(), like.Error())
		}
	}
}

func TestABlockedHostGetsTheStatementOfEachServer(t *testing.T) {
	t.Parallel()
	advice := (&ConnectError{Err: errBlocked}).Advice().Line()
	for server, statement := range map[string]string{
		"MySQL":   "TRUNCATE TABLE performance_schema.host_cache",
		"MariaDB": "FLUSH HOSTS",
	} {
		if !strings.Contains(advice, statement) {
			t.Errorf("%q does not unblock a host on %s", advice, server)
		}
	}
}

func TestEveryLoginErrorWithSQLState28000IsPermanent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		code          uint16
		state, advice string
		permanent     bool
	}{
		"an account for the socket": {1698, "28000", "Unix socket", true},
		"a proxy's own code":        {9002, "28000", "check source.user and source.password", true},
		"too many connections":      {1040, "08004", "raise the limit", false},
		"an unknown error":          {9001, "HY000", "error log", false},
	} {
		e := &ConnectError{Err: &mysql.MyError{Code: c.code, State: c.state, Message: "refused"}}
		if e.Lasting() != c.permanent || e.needsBackoff() != c.permanent || !strings.Contains(e.Error(), c.advice) {
			t.Errorf("%s: permanent %t, backs off %t: %v", name, e.Lasting(), e.needsBackoff(), e)
		}
	}
}
