package mysqlconn

import (
	"errors"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// errVTGate refuses Vitess's proxy, which supports neither the session settings nor the leader lease.
var errVTGate = errors.New("the server is vtgate")

// isVTGate reports whether the server is Vitess's proxy. setUp is the result of the session settings. vtgate can be
// given any version, so a server that rejects them is also asked something that only Vitess understands.
func (c *Conn) isVTGate(setUp error) bool {
	if strings.Contains(strings.ToLower(c.GetServerVersion()), "vitess") {
		return true
	}
	if !errors.As(setUp, new(*mysql.MyError)) {
		return false
	}
	_, err := c.Execute("SHOW VITESS_TARGET")
	return err == nil
}
