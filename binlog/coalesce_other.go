//go:build !linux

package binlog

import "net"

// coalescer lets nothing wait: see coalesce_linux.go.
type coalescer struct{ lastRead int }

func newCoalescer(net.Conn) *coalescer { return new(coalescer) }

func (*coalescer) await() {}
