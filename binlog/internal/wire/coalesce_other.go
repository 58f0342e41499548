//go:build !linux

package wire

import "net"

// coalescer never waits on this platform. See coalesce_linux.go.
type coalescer struct{ lastRead int }

func newCoalescer(net.Conn) *coalescer { return new(coalescer) }

func (*coalescer) await() {}
