package preflight

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/quote"
)

// maxClockSkew is the largest difference between the server's clock and this host's that passes.
const maxClockSkew = 5 * time.Second

// pollingSession checks the clock, the connection limit and hidden tables in poll mode. Other checks report a failed
// login.
func (p *plan) pollingSession(ctx context.Context, address string) []Item {
	login := p.Login
	login.Address = address
	c, err := mysqlconn.Dial(ctx, login)
	if err != nil {
		return nil
	}
	defer c.Close()
	q := &source{section: sourceSection(address), plan: p, login: login, conn: &binlog.Conn{Conn: c}}
	q.clock(ctx)
	q.connectionLimit(ctx)
	q.polledPatterns(ctx)
	return q.items
}

// clock warns if the server's clock differs from this host's by more than the round trip explains.
func (q *source) clock(ctx context.Context) {
	sent := q.plan.Now()
	micros, err := strconv.ParseInt(q.one(ctx, "SELECT CAST(@@timestamp * 1000000 AS SIGNED)"), 10, 64)
	if err != nil {
		return
	}
	server := time.UnixMicro(micros)
	skew, direction := sent.Sub(server), "behind"
	if skew < 0 {
		skew, direction = server.Sub(q.plan.Now()), "ahead of"
	}
	if skew > maxClockSkew {
		q.add(Warning, "clock", "the server's clock is %s %s this host's, so the reported lag and verify --since are "+
			"off by that much",
			quote.Span(skew.Round(time.Second)), direction).do("synchronize both clocks, for example with NTP")
	}
}

// connectionLimit warns if the account may open fewer connections than the relay can need.
func (q *source) connectionLimit(ctx context.Context) {
	// The session's value is the account's limit, or else the global one.
	limit, err := strconv.Atoi(q.one(ctx, "SELECT @@session.max_user_connections"))
	need := q.plan.Connections
	if err != nil || limit <= 0 || limit >= need {
		return
	}
	var commands []string
	if user, host, ok := strings.CutLast(q.one(ctx, "SELECT CURRENT_USER()"), "@"); ok {
		commands = append(commands, fmt.Sprintf("ALTER USER %s@%s WITH MAX_USER_CONNECTIONS %d;",
			quote.SQL(user), quote.SQL(host), need))
	}
	q.add(Warning, "max_user_connections", "the user may open %d connections, but this relay and a standby need about %d",
		limit, need).do("raise the limit; it must be higher still if other relays share this user", commands...)
}
