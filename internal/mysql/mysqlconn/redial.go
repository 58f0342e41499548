package mysqlconn

import (
	"context"
	"errors"
	"fmt"
)

// maxRedials bounds the connections that are opened to reach one server behind a load balancer.
const maxRedials = 16

// ErrOtherServer means that a connection reached another server than the expected one.
var ErrOtherServer = errors.New("the address now leads to another server")

// DialUntil opens connections for as long as check returns ErrOtherServer.
func DialUntil(ctx context.Context, l Login, check func(*Conn) error) (*Conn, error) {
	var others []*Conn // kept open, or a least-connections balancer would choose the same server each time
	defer func() {
		for _, c := range others {
			c.Close()
		}
	}()
	for range maxRedials {
		c, err := Dial(ctx, l)
		if err != nil && len(others) > 0 { // such as a connection limit
			break
		}
		if err != nil {
			return nil, err
		}
		if err = check(c); err == nil {
			return c, nil
		}
		others = append(others, c)
		if !errors.Is(err, ErrOtherServer) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%s: %w", l.At(), ErrOtherServer)
}
