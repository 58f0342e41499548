package kittest

import (
	"context"

	"outbox-relay/internal/testkit/sandbox"
)

// ExampleMySQL starts a server whose binlog has the given statements, for an Example that reads it. The account root
// has no password. It panics on errors.
func ExampleMySQL(statements ...string) (address string, stop func()) {
	ctx := context.Background()
	m, err := sandbox.StartMySQL(ctx, sandbox.MySQLOptions{})
	if err != nil {
		panic(err)
	}
	if err := m.Exec(ctx, statements...); err != nil {
		m.Close()
		panic(err)
	}
	return m.Addr(), func() { m.Close() }
}
