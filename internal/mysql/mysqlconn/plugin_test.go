package mysqlconn

import (
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"
)

func TestPluginThatIsNotLoadedHasItsStatement(t *testing.T) {
	t.Parallel()
	err := &ConnectError{User: "relay", Err: &mysql.MyError{Code: 1524, Message: "Plugin is not loaded"}}
	const want = "ALTER USER 'relay'@'%' IDENTIFIED WITH caching_sha2_password BY '<password>';"
	if steps := err.Advice(); len(steps) != 1 || steps[0].Command != want || !err.Lasting() {
		t.Errorf("got %+v", steps)
	}
	if !strings.Contains(err.Error(), "the account may not exist") {
		t.Errorf("MySQL 8.4 also responds so to an unknown user, but the message is %q", err)
	}
}
