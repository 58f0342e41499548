package preflight

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
)

// cannotResume adds the item for a checkpoint from which this server cannot continue. A halt's advice is for a move
// that has happened. If the relay has not read this server yet, the steps that lose nothing come first.
func (q *source) cannotResume(name string, c *checkpoint.Checkpoint, err error) {
	move := problem.Steps{
		problem.Run(problem.Fix, "stop the application's writes, let the relay catch up on the old server and stop it, "+
			"copy the data, and store this server's position after the copy with", setPosition),
		problem.Do("do not let the application write to this server until you have done that"),
	}
	halt, ok := errors.AsType[*binlog.SourceError](err)
	fail := func(steps ...problem.Steps) {
		q.add(Failed, name, "%s", halt.Detail).advise(slices.Concat(steps...)...)
	}
	known := c.SourceUUID == "" || c.SourceUUID == q.server.UUID.String()
	switch {
	case known && ok && halt.Reason == binlog.ReasonPurged: // the checkpoint cannot pass rows that wait for Kafka
		fail(problem.Hint("do not stop a relay that is still publishing or has waiting rows, even if it has halted, "+
			"because it may hold the only copy of these rows"), halt.Advice())
	case known && ok && halt.Reason == binlog.ReasonDiverged && q.mariaDB(): // it has no UUID
		fail(move.After("if this is a new server with the same server_id, and has taken no writes yet: "),
			halt.Advice())
	case known:
		q.fail(name, err)
	case !ok:
		q.add(Failed, name, "%v", err).do("before you move to this server, let it catch up, and check again; " +
			"if it never catches up, it may have been loaded from a dump without GTIDs, so load it again from a dump " +
			"that has them")
	case halt.Copy && !onlyOf(q.server.UUID, halt.Missing): // the steps for a move would lead a copy to its original
		fail(halt.Advice())
	case halt.Reason == binlog.ReasonPurged && halt.Missing != nil:
		remedy := "before you move to this server, let the relay catch up on the old one, and check again"
		if onlyOf(q.server.UUID, halt.Missing) {
			remedy = "these are this server's own transactions; if the application has never written here, for example if " +
				"they come from an upgrade, they have no outbox rows; in that case, move to this server and run the skip " +
				"command that the relay prints"
		}
		fail(problem.Hint(remedy), halt.Advice().After("otherwise "))
	case halt.Reason == binlog.ReasonOtherServer, halt.Reason == binlog.ReasonPositionKind,
		halt.Reason == binlog.ReasonDiverged && halt.Lost != nil && halt.Lost.ContainsSet(c.GTIDSet):
		fail(move.After("to move to this server: "), halt.Advice().After("if it has taken writes already: "))
	default:
		q.fail(name, err)
	}
	q.items[len(q.items)-1].Effect = q.plan.sourceEffect(err)
}

// ownTransactions warns if a replica that the relay has not read has written to its binlog itself. A restore does that
// unless it turns the binlog off, and the relay cannot tell its rows from new ones.
func (q *source) ownTransactions(c *checkpoint.Checkpoint) {
	if c.SourceUUID == "" || c.SourceUUID == q.server.UUID.String() || !q.report.Replica() {
		return
	}
	own := new(gtid.Set)
	for g := range gtid.Minus(q.server.Executed, c.GTIDSet).Ranges() {
		if g.UUID == q.server.UUID {
			own.AddRange(g)
		}
	}
	if !own.IsEmpty() {
		q.add(Warning, "own transactions", "this replica has written %s itself; if those transactions restored a dump, "+
			"the relay will publish the dump's outbox rows again when it moves to this server", shortened(own)).
			do("if so, rebuild the replica, and restore the dump with sql_log_bin=0")
	}
}

// nextPrimary checks that a polling relay could move to one of several addresses, and find its pending rows there.
func (p *plan) nextPrimary(ctx context.Context, address string) []Item {
	if len(p.Addresses) == 1 {
		return nil
	}
	q, login := sourceSection(address), p.Login
	login.Address = address
	c, err := mysqlconn.Dial(ctx, login)
	if err != nil {
		q.add(Warning, checks.Login, "the relay cannot poll this server if it becomes the primary: %v", err)
		return q.items
	}
	defer c.Close()
	query := servercheck.On(c)
	report, err := servercheck.Inspect(query, servercheck.Options{Tables: p.watched(), Primary: true})
	if err != nil {
		q.add(Unknown, servercheck.ReplicationFilter, "cannot check it: %v", err)
		return q.items
	}
	for _, f := range report.Findings {
		switch {
		case f.Name == servercheck.ReplicationFilter:
			state := Warning
			if f.Severity == servercheck.Unusable {
				state = Failed
			}
			q.add(state, f.Name, "%s, so pending rows are lost if this server becomes the primary", f.Detail).
				do("rebuild this replica without that filter, or remove it from source.address")
		case f.Severity != servercheck.Passed && (f.Name == "REPLICATION CLIENT" || f.Name == "SLAVE MONITOR"):
			q.add(Warning, f.Name, "the user lacks this privilege, so the relay cannot detect a filter that "+
				"drops outbox rows").
				do(f.Remedy, f.Commands...)
		}
	}
	return q.items
}

// onlyOf reports whether one server has generated all transactions of a set.
func onlyOf(server gtid.UUID, set *gtid.Set) bool {
	for g := range set.Ranges() {
		if g.UUID != server {
			return false
		}
	}
	return true
}
