package binlog

import (
	"context"
	"errors"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/support/backoff"
)

// MoveInterval is how often the owner of a lasting connection calls Moved.
const MoveInterval = 30 * time.Second

// moveRounds is how often a server must be out of reach, so that a balancer's choice is not taken for a move.
const moveRounds = 3

// Moved reports whether the address of l leads to another server, and no longer to the one with that Server.UUID. A
// connection that was open when a name or a proxy was switched keeps working, and its server may pass every check.
// Moved usually opens one connection. An address that cannot be reached has not moved.
func Moved(ctx context.Context, l Login, uuid string) (moved bool) {
	server, err := gtid.ParseUUID(uuid)
	if err != nil {
		return false
	}
	l.dialTo = ""
	for range moveRounds {
		moved = false
		for _, at := range NewTour(l, []string{l.Address}).Servers(ctx) {
			c, err := redial(ctx, at, &Server{Address: at.At(), UUID: server})
			if err == nil {
				_ = c.Quit() // or the server logs an aborted connection
				c.Close()
				return false
			}
			moved = moved || errors.Is(err, errOtherServer)
		}
		if !moved {
			break
		}
	}
	return moved
}

// movedFinding makes a server stale, so that the Reader follows the address if it can continue there.
var movedFinding = servercheck.Finding{
	Name: "moved", Severity: servercheck.Stale,
	Detail: "the address now leads to another server, but the relay still reads the former one",
	Remedy: "if the relay does not follow, run outbox-relay check to see what the new server lacks, and then restart",
}

// watchAddress has its own goroutine, because a dead address may block.
func (m *monitor) watchAddress() {
	for backoff.Sleep(m.ctx, m.health.moveInterval) == nil {
		m.moved.Store(Moved(m.ctx, m.dump.login, m.server.UUID.String()))
	}
}
