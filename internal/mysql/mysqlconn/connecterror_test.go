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
