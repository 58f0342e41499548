// Command moved names each field and method of the public types that internal/mysql implements. TestMovedTypes builds
// it with the latest release and with this tree.
//
//	moved ADDRESS
package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/go-mysql-org/go-mysql/client"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/relay"
)

// is compiles only if the field has exactly that type.
func is[T any](*T) {}

func _(l binlog.Login) {
	is[string](&l.Address)
	is[string](&l.User)
	is[func(context.Context) (string, error)](&l.Password)
	is[string](&l.PasswordKey)
	is[func(string) (*tls.Config, error)](&l.TLS)
	is[bool](&l.TLSOptional)
	is[string](&l.Program)
	is[time.Duration](&l.Timeout)
	is[bool](&l.FilePositions)
	is[string](&l.BinlogDir)
	is[func(context.Context, string, string) (net.Conn, error)](&l.Dial)
	is[func(context.Context, string) ([]string, error)](&l.Lookup)
}

func _(c binlog.Conn, e binlog.ConnectError, n binlog.TableName) {
	is[*client.Conn](&c.Conn)
	is[string](&e.Address)
	is[string](&e.User)
	is[error](&e.Err)
	_ = e == binlog.ConnectError{}
	_ = struct{ Schema, Name string }(n)
}

func _(s relay.LeaseState, o relay.LeaseOptions) relay.Lease {
	is[bool](&s.Held)
	is[uint64](&s.Term)
	is[bool](&s.Other)
	is[error](&s.Err)
	_ = s == relay.LeaseState{}
	is[string](&o.Name)
	is[binlog.Login](&o.Login)
	is[[]string](&o.Addresses)
	is[bool](&o.Primary)
	is[*slog.Logger](&o.Logger)
	return relay.NewMySQLLease(o)
}

var _ interface {
	At() string
	Endpoint() (string, string)
} = binlog.Login{}

var _ interface {
	fmt.Stringer
	IsPattern() bool
	Matches([]byte, []byte, bool) bool
} = binlog.TableName{}

var _ interface {
	Columns() int
	Next([][]byte) (bool, error)
} = new(binlog.Result)

var _ interface {
	error
	Unwrap() error
	Lasting() bool
} = new(binlog.ConnectError)

var _ interface {
	Stop()
	Moved() bool
	Warning() string
} = new(binlog.AddressWatch)

var _ interface {
	Close() error
	Idle(context.Context, time.Duration) error
	Instance(context.Context) (string, error)
	Rows(context.Context, time.Duration, string) ([][]string, error)
	Query(context.Context, time.Duration, string) (string, error)
	Select(context.Context, time.Duration, time.Duration, string) (*binlog.Result, error)
	Columns(context.Context, time.Duration, binlog.TableName) ([]event.Column, error)
	MatchingTables(context.Context, time.Duration, binlog.TableName, bool) ([]binlog.TableName, error)
} = new(binlog.Conn)

type countingConn struct {
	net.Conn
	written int
}

func (c *countingConn) Write(b []byte) (int, error) {
	c.written += len(b)
	return c.Conn.Write(b)
}

// main prints how many bytes Close sends. go-mysql's own Close would send a TLS alert, which can block.
func main() {
	var socket countingConn
	c, err := binlog.Dial(context.Background(), binlog.Login{
		Address: os.Args[1], User: "root",
		TLS: func(string) (*tls.Config, error) { return &tls.Config{InsecureSkipVerify: true}, nil },
		Dial: func(_ context.Context, network, address string) (_ net.Conn, err error) {
			socket.Conn, err = net.Dial(network, address)
			return &socket, err
		},
	})
	if err != nil {
		panic(err)
	}
	socket.written = 0
	err = c.Close()
	fmt.Println(socket.written, err)
}
