package main

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// relayUser is the relay's account. Replicas use the sandbox's own.
const relayUser = "swarm"

// node is a server, and the address at which the relay knows it. Closing that address stands in for a server that is
// down, because a restart costs seconds of processor time.
type node struct {
	*sandbox.MySQL

	proxy *sandbox.Proxy
	down  bool
}

// database is the MySQL side of a run.
type database struct {
	ctx      context.Context
	primary  *node
	replica  *node // nil unless the plan needs one; down until it is rebuilt
	isolated bool  // the relay reaches no node
}

func newNode(m *sandbox.MySQL) *node { return &node{MySQL: m, proxy: get(sandbox.NewProxy(m.Addr()))} }

func (d *database) nodes() []*node {
	if d.replica == nil {
		return []*node{d.primary}
	}
	return []*node{d.primary, d.replica}
}

// exec runs statements in one session on the primary.
func (d *database) exec(statements ...string) { must(d.primary.Exec(d.ctx, statements...)) }

// expose opens and closes the nodes' addresses as the fields say.
func (d *database) expose() {
	for _, n := range d.nodes() {
		if n.proxy.Refuse(n.down || d.isolated); n.down || d.isolated {
			n.proxy.Cut()
		}
	}
}

// offline runs work while the relay reaches no node. The replica does not fit the primary afterwards, and stays down.
func (d *database) offline(work func()) {
	for _, n := range d.nodes() {
		n.down = true
	}
	d.expose()
	began := time.Now()
	if d.replica != nil {
		must(d.replica.Promote(d.ctx))
	}
	work()
	// No real restore ends within the second of the last transaction, which is all that MySQL 5.7 and MariaDB log.
	time.Sleep(time.Until(began.Truncate(time.Second).Add(time.Second + loadPause)))
	d.primary.down = false
	d.expose()
}

// rebuildReplica loads a dump of the primary into the replica and starts its replication.
func (d *database) rebuildReplica() {
	b := dump(d.ctx, d.primary.MySQL)
	restore(d.ctx, d.replica.MySQL, b)
	if d.replica.MariaDB() {
		must(d.replica.Exec(d.ctx, "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos"))
	}
	must(d.replica.Follow(d.ctx, d.primary.MySQL))
	d.replica.down = false
	d.expose()
}

// rotate begins new binlogs, as a server does over time.
func (d *database) rotate(times int) {
	for range times {
		d.exec("FLUSH LOCAL BINARY LOGS")
	}
}

// transactions returns the number of the last transaction that the primary has generated.
func (d *database) transactions() (n int) {
	switch {
	case d.primary.NoGTIDs():
		return 0
	case d.primary.MariaDB():
		return d.number("SUBSTRING_INDEX(@@gtid_binlog_pos, '-', -1)")
	}
	own := "SUBSTRING_INDEX(SUBSTRING_INDEX(@@global.gtid_executed, CONCAT(@@server_uuid, ':'), -1), ',', 1)"
	return d.number("IF(LOCATE(@@server_uuid, @@global.gtid_executed), SUBSTRING_INDEX(" + own + ", '-', -1), '')")
}

func (d *database) number(expression string) (n int) {
	_, _ = fmt.Sscan(query(d.ctx, d.primary.MySQL, "SELECT "+expression)[0][0].String, &n) // empty means 0
	return n
}

// backup is what mysqldump would write.
type backup struct {
	statements []string
	position   string // the executed GTIDs
}

func dump(ctx context.Context, m *sandbox.MySQL, more ...string) (b backup) {
	db := get(m.Open(""))
	defer db.Close()
	db.SetMaxOpenConns(1)
	get(db.ExecContext(ctx, "FLUSH TABLES WITH READ LOCK")) // until the connection closes
	variable := "gtid_executed"
	if m.MariaDB() {
		variable = "gtid_binlog_state"
	}
	b.position = get(selectAll(ctx, db, "SELECT @@global."+variable))[0][0].String
	tables := "SELECT table_schema, table_name FROM information_schema.tables " +
		"WHERE table_schema IN ('" + strings.Join(append([]string{"app", "outbox_relay"}, more...), "', '") + "')"
	for _, t := range get(selectAll(ctx, db, tables)) {
		schema, table := t[0].String, t[0].String+"."+t[1].String
		b.statements = append(b.statements, "CREATE DATABASE IF NOT EXISTS "+schema, "USE "+schema,
			get(selectAll(ctx, db, "SHOW CREATE TABLE "+table))[0][1].String)
		var tuples []string
		for _, row := range get(selectAll(ctx, db, "SELECT * FROM "+table)) {
			values := make([]string, len(row))
			for i, v := range row {
				if values[i] = "NULL"; v.Valid {
					values[i] = "'" + sqlEscapes.Replace(v.String) + "'"
				}
			}
			tuples = append(tuples, "("+strings.Join(values, ",")+")")
		}
		if len(tuples) > 0 {
			b.statements = append(b.statements, "INSERT INTO "+table+" VALUES "+strings.Join(tuples, ","))
		}
	}
	return b
}

var sqlEscapes = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

// restore makes m a writable server that has only the backup's tables and GTIDs, and an empty binlog.
func restore(ctx context.Context, m *sandbox.MySQL, b backup) {
	must(m.Promote(ctx))
	resetBinlog(ctx, m)
	must(m.Exec(ctx, append([]string{
		"SET sql_log_bin = 0", "DROP DATABASE IF EXISTS app", "DROP DATABASE IF EXISTS outbox_relay",
	}, b.statements...)...))
	setExecuted(ctx, m, b.position)
}

// setExecuted gives a server with an empty binlog the GTIDs of a position.
func setExecuted(ctx context.Context, m *sandbox.MySQL, position string) {
	switch {
	case position == "":
	case m.MariaDB():
		must(m.Exec(ctx, "SET GLOBAL gtid_binlog_state = '"+position+"'"))
	default:
		must(m.Exec(ctx, "SET GLOBAL gtid_purged = '"+position+"'"))
	}
}

// resetBinlog deletes the binlogs and forgets the executed GTIDs. MariaDB refuses that while anything reads them.
func resetBinlog(ctx context.Context, m *sandbox.MySQL) {
	const sessions = "SELECT id FROM information_schema.processlist WHERE user IN ('relay', '" + relayUser + "')"
	must(sandbox.Poll(ctx, func() (bool, error) {
		open := query(ctx, m, sessions)
		for _, id := range open {
			_ = m.Exec(ctx, "KILL "+id[0].String) // it may have ended
		}
		return len(open) == 0, nil
	}))
	if m.MariaDB() {
		retry(ctx, func() error { return m.Exec(ctx, m.ResetSQL(), "SET GLOBAL gtid_slave_pos = ''") })
		return
	}
	must(m.Exec(ctx, m.ResetSQL()))
}

func query(ctx context.Context, m *sandbox.MySQL, statement string) [][]sql.NullString {
	db := get(m.Open(""))
	defer db.Close()
	return get(selectAll(ctx, db, statement))
}

func selectAll(ctx context.Context, db *sql.DB, statement string) (all [][]sql.NullString, err error) {
	rows, err := db.QueryContext(ctx, statement)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", statement, err)
	}
	defer rows.Close()
	columns, err := rows.Columns()
	for err == nil && rows.Next() {
		values, into := make([]sql.NullString, len(columns)), make([]any, len(columns))
		for i := range values {
			into[i] = &values[i]
		}
		all, err = append(all, values), rows.Scan(into...)
	}
	if err != nil {
		return nil, err
	}
	return all, rows.Err()
}
