package mysqlconn

import (
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// logOutTimeout bounds the write of COM_QUIT. Between commands the send buffer is empty, so it normally takes no time.
const logOutTimeout = 100 * time.Millisecond

// Close closes the socket, which unblocks any call that waits on it. Between commands it logs out first, or the server
// would count and log an aborted client. It waits for no response, and any goroutine may call it.
func (c *Conn) Close() error {
	c.stop()
	return c.hangUp()
}

func (c *Conn) hangUp() error {
	c.loggedOut.Do(c.logOut)
	return c.net.Close()
}

// logOut sends nothing during a command: with unread input, a server that waits for a lock would not notice that the
// client has gone.
func (c *Conn) logOut() {
	if !c.ready.Load() {
		return
	}
	// A timer, because the connection's owner may move a deadline.
	limit := time.AfterFunc(logOutTimeout, func() { c.net.Close() })
	defer limit.Stop()
	_ = c.net.SetWriteDeadline(time.Time{})
	// Unlike go-mysql's Quit, a plain write is safe for concurrent use. Packet: length u24, sequence u8, command.
	_, _ = c.Write([]byte{1, 0, 0, 0, mysql.COM_QUIT})
}
