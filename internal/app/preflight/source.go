package preflight

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// source checks one server.
type source struct {
	section
	plan   *plan
	login  mysqlconn.Login
	conn   *binlog.Conn // nil if the login failed
	query  servercheck.Query
	server *binlog.Server
	report *servercheck.Report

	omittable string // a column that a rule reads and the binlog may lack, with its table
}

// address checks every server that an address resolves to.
func (p *plan) address(ctx context.Context, address string) []Item {
	var items []Item
	reached := false
	for _, login := range binlog.NewTour(p.Login, []string{address}).Servers(ctx) {
		q := &source{section: sourceSection(login.At()), plan: p, login: login}
		q.check(ctx)
		if usable(q.items) && !(p.Primary && q.server.ReadOnly) {
			p.readable.Store(true)
		}
		items = append(items, q.items...)
		reached = reached || q.conn != nil
	}
	for i, item := range items {
		if reached && item.ID.Name == checks.Login && item.State == Failed { // such as the IPv6 address of localhost
			items[i].State = Warning
		}
	}
	return items
}

func (q *source) check(ctx context.Context) {
	c, err := mysqlconn.Dial(ctx, q.login)
	if err != nil {
		item := q.add(Failed, checks.Login, "%v", err).with(q.plan.sourceEffect(err))
		if p := problem.From("", err); len(p.Steps) > 0 && p.Steps[0].Command != "" {
			item.Detail = p.What
			item.advise(p.Steps...)
		}
		q.add(Unknown, "settings", "not checked: there is no connection")
		return
	}
	defer c.Close()
	q.conn, q.query = &binlog.Conn{Conn: c}, servercheck.On(c)
	if err := q.inspect(ctx); err != nil {
		q.add(OK, checks.Login, "user %q", q.login.User)
		q.fail("server", err)
		return
	}
	// Privileges are tried, because SHOW GRANTS is unreliable with roles and partial revokes.
	q.privilege("REPLICATION SLAVE", q.mayReplicate(ctx), Failed, "the relay cannot read the binlog")
	for _, f := range q.report.Findings {
		q.add(q.stateOf(f), f.Name, "%s", f.Detail).with(findingEffect(f)).do(f.Remedy, f.Commands...)
	}
	q.settings(ctx)
	q.clock(ctx)
	q.connectionLimit(ctx)
	q.position(ctx, q.retention())
	q.lease(ctx)
	q.tables(ctx)
	q.rowImage()
	q.snapshot(ctx)
}

func (q *source) mariaDB() bool { return mysqlsession.IsMariaDB(q.server.Version) }

// mayReplicate returns the server's refusal if the account lacks REPLICATION SLAVE.
func (q *source) mayReplicate(ctx context.Context) error {
	if !q.mariaDB() {
		_, err := q.query.Either("SHOW REPLICAS", "SHOW SLAVE HOSTS")
		return err
	}
	// No statement of MariaDB needs just this privilege, so ask for a binlog that does not exist. Server id 0 displaces
	// no replica.
	c, err := mysqlconn.Dial(ctx, q.login)
	if err != nil {
		return err
	}
	defer c.Close()
	const comBinlogDump = "\x12"
	const header, offset, noWait, serverID = "\x00\x00\x00\x00", "\x04\x00\x00\x00", "\x01\x00", "\x00\x00\x00\x00"
	request := []byte(header + comBinlogDump + offset + noWait + serverID + "outbox-relay-check")
	if err := errors.Join(c.SetDeadline(time.Now().Add(statementTimeout)), c.Send(request)); err != nil {
		return err
	}
	_, err = c.ReadOKPacket()
	if mysqlconn.HasCode(err, mysqlconn.CodeDumpFailed) {
		return nil
	}
	return err
}

// ask runs one statement.
func (q *source) ask(ctx context.Context, statement string) ([][]string, error) {
	return q.conn.Rows(ctx, statementTimeout, statement)
}

// one returns the last column of the first row, or "" on any failure.
func (q *source) one(ctx context.Context, statement string) string {
	rows, err := q.ask(ctx, statement)
	if err != nil || len(rows) == 0 || len(rows[0]) == 0 {
		return ""
	}
	return rows[0][len(rows[0])-1]
}

// fail adds the item for an error, with its remedy if it has one.
func (q *source) fail(name string, err error) {
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		q.add(Failed, name, "%s", halt.Detail).advise(problem.From("", err).Steps...)
		return
	}
	q.add(Failed, name, "%v", err).with(q.plan.sourceEffect(err))
}

// inspect identifies the server and runs the checks that a running relay makes too.
func (q *source) inspect(ctx context.Context) (err error) {
	if q.server, err = q.conn.Server(q.login.At()); err != nil {
		return err
	}
	q.report, err = servercheck.Inspect(q.query, servercheck.Options{
		Tables: q.plan.watched(), Primary: q.plan.Primary, FilePositions: q.login.FilePositions,
	})
	if err != nil {
		return err
	}
	secure := "without TLS"
	if v := q.one(ctx, "SHOW SESSION STATUS LIKE 'Ssl_version'"); v != "" {
		secure = "with " + v
	}
	q.add(OK, checks.Login, "%s %s", q.report.Account, secure)
	if q.mariaDB() {
		q.add(OK, "server", "%s", q.server.Version)
	} else {
		q.add(OK, "server", "MySQL %s, %s, server_uuid %s", q.server.Version, q.server.VersionComment, q.server.UUID)
	}
	if q.report.Delay > 0 {
		q.add(Warning, "replica delay", "the server lags %s behind its source, so the relay will lag too",
			quote.Span(q.report.Delay))
	}
	return nil
}

func (q *source) stateOf(f servercheck.Finding) State {
	unread := q.plan.Primary && q.server.ReadOnly // until it is promoted, how it replicates matters less
	switch {
	case f.Severity == servercheck.Passed:
		return OK
	case f.Severity <= servercheck.Warning,
		unread && (f.Severity < servercheck.Unusable || f.Name == servercheck.ReplicaUpdates):
		return Warning
	}
	return Failed
}

func (q *source) privilege(name string, err error, lacking State, effect string) {
	switch {
	case err == nil:
		q.add(OK, name, "granted")
	case mysqlconn.HasCode(err, mysqlconn.CodeNoPrivilege, mysqlconn.CodeAccessDenied, mysqlconn.CodeXAFailed):
		q.add(lacking, name, "the user lacks this privilege, so %s", effect).
			do("grant it", fmt.Sprintf("GRANT %s ON *.* TO %s;", name, q.report.Account))
	default:
		q.add(Unknown, name, "cannot check it: %v", err)
	}
}

// settings reports the variables that a running relay does not poll, because the binlog shows their effect.
func (q *source) settings(ctx context.Context) {
	const consistency, metadata = "enforce_gtid_consistency", "binlog_row_metadata"
	if v := q.one(ctx, "SELECT @@global."+consistency); v == "ON" || v == "1" {
		q.add(OK, consistency, "ON")
	} else if !q.mariaDB() && !q.login.FilePositions {
		q.add(Failed, consistency, "%s, but gtid_mode=ON requires this setting to be ON", v).with(Tolerated).
			do(servercheck.SetVariable(consistency, "ON"), q.report.Persist("SET PERSIST enforce_gtid_consistency = ON;"))
	}
	if q.login.FilePositions && !q.mariaDB() && q.server.GTIDMode != "ON" {
		q.add(Warning, servercheck.GTIDMode, "%s: without GTIDs, a failover of MySQL halts the relay", q.server.GTIDMode).
			do(servercheck.EnableGTIDs())
	}
	if q.server.RowMetadata == "FULL" {
		q.add(OK, metadata, "FULL")
	} else {
		q.add(OK, metadata, "%s: the binlog does not include column names, so the relay looks them up and follows DDL",
			q.server.RowMetadata)
	}
}

// lease verifies that the server grants user-level locks, and reports a relay that holds the leader lease.
func (q *source) lease(ctx context.Context) {
	const name = "activity lock"
	// The lock has a name of its own, so that it disturbs no relay. Closing the connection releases it.
	if _, err := q.query("SELECT GET_LOCK('outbox-relay check " + rand.Text() + "', 0)"); err != nil {
		if !mysqlconn.Refused(err) {
			q.fail(name, err)
			return
		}
		q.add(Failed, name, "the server refuses GET_LOCK, which the leader lease needs: %v", err).
			do("read from a server that allows it, such as an asynchronous replica; on Percona XtraDB Cluster, "+
				"point all relays at one node and allow it there", "SET PERSIST pxc_strict_mode = PERMISSIVE;")
		return
	}
	if holder := q.one(ctx, "SELECT IS_USED_LOCK("+sqlname.Literal("outbox-relay/"+q.plan.Name)+")"); holder != "" {
		q.add(OK, name, "a relay called %s is active (connection %s), so another instance would become its standby",
			q.plan.Name, holder)
	}
}

// canResume returns the error that the configured reader would meet on this server, or nil.
func (q *source) canResume(ctx context.Context, start *gtid.Set, place binlog.Place, servers []byte) error {
	o := binlog.Options{Start: start, Place: place, Servers: servers, Primary: q.plan.Primary}
	for _, t := range q.plan.watched() {
		o.Tables = append(o.Tables, catalog.TableName(t))
	}
	o.Lost = func(l loss.Loss) {
		name := "binlog reset"
		step := problem.Run(problem.Find,
			"stop whatever deletes outbox rows, run the relay, and then find the missing rows with", "outbox-relay verify")
		switch l.Reason {
		case loss.Skipped:
			name = "transactions without GTIDs"
		case loss.Purged:
			name = "archived binlogs"
			step = problem.Do("copy the server's own binlogs to source.binlog_dir, up to the oldest one that the server " +
				"still has, and remove any files from before a binlog reset")
		}
		q.add(Warning, name, "the relay will record a possible loss: %s", l.Detail).advise(step)
	}
	return q.conn.CanResume(ctx, q.server, o)
}
