package preflight

import (
	"cmp"
	"context"
	"errors"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/resume"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/timearg"
)

// retention compares the binlog retention with the recommendation and with the age of the checkpoint.
func (q *source) retention() servercheck.Retention {
	const name = "binlog retention"
	r, err := servercheck.ReadRetention(q.query)
	remedy, statement := r.Extend(servercheck.RecommendedRetention)
	risk := r.Risk(q.report.Account)
	service := servercheck.PurgingService(q.login.Address)
	switch {
	case service != "":
		q.add(Warning, name, "%s may purge binlogs after minutes, whatever MySQL's settings say", service).
			do("set the service's binlog_retention_period to at least twice after_publish.retention; " +
				"if it has no such setting, use source.mode: poll")
	case err != nil:
		q.add(Unknown, name, "%v", err)
	case risk.Severity != servercheck.Passed:
		q.add(Warning, name, "%s", risk.Detail).do(risk.Remedy, risk.Commands...)
	case !r.Known: // no command: it could shorten a retention that is longer
		q.add(Unknown, name, "unknown (%s)", r.Source).
			do("make sure that binlogs are kept for three days or more; if they are not, " + remedy)
	case r.Age < servercheck.RecommendedRetention:
		q.add(Warning, name, "binlogs are kept for %s (%s); if the relay is down for longer than that, it loses rows",
			quote.Span(r.Age), r.Source).
			do(remedy, statement)
	case r.Unless != "":
		q.add(Unknown, name, "%s (%s), but %s", quote.Span(r.Age), r.Source, r.Unless).
			do("make sure that accelerated logs are off, or use source.mode: poll, which needs no binlog")
	default:
		q.add(OK, name, "%s", quote.Span(r.Age))
	}
	if r.SizeLimit > 0 {
		q.add(Warning, name, "once the binlogs exceed %s, MySQL purges the oldest ones regardless of their age",
			quote.Bytes(r.SizeLimit)).
			do("make sure that binlog_space_limit holds three days of writes")
	}
	if c := q.plan.stored; c != nil && r.Age > 0 {
		if age := q.plan.Now().Sub(c.Time); age > r.Age/2 {
			q.add(Warning, "checkpoint age", "the checkpoint is %s old and binlogs are kept for %s", quote.Span(age),
				quote.Span(r.Age)).
				do("run the relay soon, or raise the binlog retention")
		}
	}
	return r
}

// position checks that the server can continue from the checkpoint, or from source.start.
func (q *source) position(ctx context.Context, retention servercheck.Retention) {
	const name = "position"
	c := q.plan.stored
	if c == nil {
		if !q.plan.damaged {
			q.start(ctx)
		}
		return
	}
	if err := q.canResume(ctx, c.GTIDSet, resume.Place(c), c.Servers); err != nil {
		q.cannotResume(name, c, err)
		return
	}
	q.ownTransactions(c)
	if q.inArchive(name, c.GTIDSet) {
		return
	}
	behind := gtid.Minus(q.server.Executed, c.GTIDSet).Count()
	switch {
	case c.GTIDSet.Kind() != gtid.KindMySQL: // its numbers do not count transactions
		q.add(OK, name, "%s, and the server is at %s; all transactions in between are in its binlogs",
			shortened(c.GTIDSet), shortened(q.server.Executed))
	case behind == 1:
		q.add(OK, name, "1 transaction behind the server, and it is in its binlogs")
	default:
		q.add(OK, name, "%s behind the server, all of them in its binlogs", quote.Count(behind, "transaction"))
	}
	q.headroom(ctx, behind, retention)
}

// headroom reports how much binlog can be purged before the checkpoint is, if it was taken on this server.
func (q *source) headroom(ctx context.Context, behind uint64, retention servercheck.Retention) {
	const name = "binlog distance"
	c := q.plan.stored
	if c.BinlogFile == "" || c.SourceUUID != q.server.UUID.String() {
		return
	}
	k, err := q.conn.Kept(ctx, q.login, c.BinlogFile, c.BinlogPosition)
	switch {
	case err != nil && behind > 0:
		q.add(Unknown, name, "%v", err)
	case err != nil: // the file of the last transaction may be gone if nothing followed it
	case behind > 0 && k.Oldest && k.Purged:
		item := q.add(Warning, name, "the position is in the oldest binlog that the server keeps, "+
			"%s from the start of that file, so the next purge will delete transactions that the relay has not read",
			quote.Bytes(k.Before))
		item.do("run the relay now, and purge no binlogs until it has caught up")
		if retention.Known && retention.Extensible() {
			remedy, statement := retention.Extend(max(2*retention.Age, servercheck.RecommendedRetention))
			item.do("run the relay now, or "+remedy, statement)
		}
	default:
		q.add(OK, name, "%s of binlog before the position", quote.Bytes(k.Before))
	}
}

// start checks source.start on this server.
func (q *source) start(ctx context.Context) {
	const name = "source.start"
	switch q.plan.Start {
	case "", "earliest":
		return
	case "latest", "snapshot":
		q.preparedXA(ctx)
		return
	}
	if t, err := timearg.Parse(q.plan.Start, q.plan.Now()); err == nil {
		set, err := q.conn.PositionAt(ctx, q.server, t)
		if err == nil && q.login.BinlogDir != "" && binlog.PurgedGap(q.server, set) != nil {
			err = q.canResume(ctx, set, binlog.Place{}, nil)
		}
		if err != nil {
			q.fail(name, err)
		} else {
			q.add(OK, name, "%s is at position '%s'", t.Format(time.RFC3339), shortened(set))
		}
		return
	}
	set, err := gtid.ParseSet(q.plan.Start)
	if err != nil {
		q.add(Failed, name, "%v", err).do("write a GTID set, such as " + q.server.UUID.String() + ":1-100")
		return
	}
	if set, err = q.conn.Resolve(ctx, q.server, set); err == nil && binlog.PurgedGap(q.server, set) != nil {
		err = q.canResume(ctx, set, binlog.Place{}, nil)
		if hole, ok := errors.AsType[*binlog.SourceError](err); ok {
			err = problem.Wrap(hole, hole.Advice().After("the relay will start, publish the rows before the gap, "+
				"and then halt; ")...)
			err = cmp.Or(q.conn.CanStart(ctx, q.server, set), err) // a refused start has other advice
		}
	} else if err == nil {
		err = q.conn.HasExecuted(ctx, q.server, set)
	}
	if err != nil {
		q.fail(name, err)
	} else if !q.inArchive(name, set) {
		q.add(OK, name, "all transactions after it are in the binlogs")
	}
}

// preparedXA looks for XA branches whose rows lie before a start at the latest position.
func (q *source) preparedXA(ctx context.Context) {
	statement := "XA RECOVER CONVERT XID"
	if q.server.UUID.Kind() == gtid.KindMariaDB {
		statement = "XA RECOVER FORMAT='SQL'"
	}
	rows, err := q.ask(ctx, statement)
	if !q.mariaDB() && !mysqlsession.IsMySQL57(q.server.Version) { // they have no such privilege
		q.privilege("XA_RECOVER_ADMIN", err, Warning, "at its first start the relay cannot see prepared XA transactions, "+
			"and halts when one commits (source.on_unknown_xa); ignore this if you do not use XA")
	}
	if err == nil && len(rows) > 0 {
		q.add(Warning, "prepared XA", "%d XA branches are prepared; at its first start the relay waits for them briefly, "+
			"and halts if one commits later (source.on_unknown_xa)", len(rows)).
			do("list them, and commit or roll back abandoned ones before the first start", statement+";")
	}
}

// shortened keeps the text of a set readable.
func shortened(s *gtid.Set) string {
	const most = 200
	text := s.String()
	if len(text) <= most {
		return text
	}
	return text[:most] + "…"
}
