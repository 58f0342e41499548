package servercheck

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/wildcard"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/quote"
)

// channel is a row of SHOW REPLICA STATUS. Group Replication's own channels are not listed there.
type channel Row

func (c channel) applies() bool { return c["Replica_SQL_Running"] == "Yes" }

func (c channel) runs() bool { return c.applies() && c["Replica_IO_Running"] == "Yes" }

// clause returns the end of a statement that addresses the channel.
func (c channel) clause() string {
	if name := c["Connection_name"]; name != "" { // MariaDB
		return " " + quote.SQL(name) + ";"
	}
	if c["Channel_Name"] == "" {
		return ";"
	}
	return " FOR CHANNEL " + quote.SQL(c["Channel_Name"]) + ";"
}

func (r *Report) readChannels(query Query) (channels []channel, visible bool, err error) {
	rows, err := query.Either(mysqlsession.ReplicaStatusSQL(r.vars["version"]))
	if err != nil {
		return nil, false, fmt.Errorf("reading the replication status: %w", err)
	}
	for _, row := range rows {
		channels = append(channels, channel(row))
	}
	return channels, rows != nil, nil
}

func (r *Report) checkChannels(query Query) (err error) {
	privilege, hidden := "REPLICATION CLIENT", ", replica delay and binlog retention headroom"
	if r.vars.mariaDB() {
		privilege, hidden = "SLAVE MONITOR", " and replica delay"
	}
	r.channels, r.visible, err = r.readChannels(query)
	if mysqlconn.Denied(err) {
		r.add(Warning, privilege, "the user lacks "+privilege+", so the relay cannot see filters, "+
			"stopped replication"+hidden,
			"grant it", "GRANT "+privilege+" ON *.* TO "+r.Account+";")
		return nil
	}
	if err != nil {
		return err
	}
	r.add(Passed, privilege, "granted", "")
	r.Findings = append(r.Findings, r.replicationFilters(r.channels)...)
	if !r.Replica() && !r.Galera() && r.readOnly() {
		r.add(Idle, "read_only", "the server is read-only and has no replication source, so it gets no new rows",
			"if it is the primary, make it writable (read_only=OFF); otherwise "+usePrimary)
	}
	if len(r.channels) > 0 {
		r.checkCommitOrder()
	}
	for _, c := range r.channels {
		if r.carriesWatched(c) {
			r.checkRunning(c)
			r.checkMariaDBFilters(c)
		}
	}
	return nil
}

// unlessPrimary returns the severity of a problem that matters only if outbox rows arrive by replication.
func (r *Report) unlessPrimary(severity Severity) Severity {
	if r.options.Primary {
		return Warning
	}
	return severity
}

func (r *Report) checkRunning(c channel) {
	if !c.runs() {
		// The text of a replication error can quote row values, so only its number is shown.
		detail := fmt.Sprintf("replication is not running (receiver: %s, error %s; applier: %s, error %s)",
			c["Replica_IO_Running"], c["Last_IO_Errno"], c["Replica_SQL_Running"], c["Last_SQL_Errno"])
		if r.options.Primary {
			r.add(Warning, "replication", detail, "start the channel, or remove it if this server was promoted")
			return
		}
		r.add(Stale, "replication", detail, usePrimary+r.ifPrimary()+", or start replication",
			r.vars.spell("START REPLICA")+c.clause())
		return
	}
	r.noteDelay(c["Seconds_Behind_Source"])
}

func (r *Report) noteDelay(seconds string) {
	if n, err := strconv.ParseInt(seconds, 10, 32); err == nil && !r.options.Primary {
		r.Delay = max(r.Delay, time.Duration(n)*time.Second)
	}
}

func (r *Report) checkCommitOrder() {
	const name = "replica_preserve_commit_order"
	workers := r.vars.number("replica_parallel_workers")
	if workers < 2 || r.vars[name] != off {
		return
	}
	commands := []string{"STOP REPLICA SQL_THREAD;", "SET PERSIST " + name + " = ON;", "START REPLICA SQL_THREAD;"}
	if r.vars["replica_parallel_type"] == "DATABASE" { // keeps the order within each database
		tables := r.options.Tables
		if !slices.ContainsFunc(tables, func(t Table) bool { return t.Schema != tables[0].Schema || wildcard.Is(t.Schema) }) {
			return
		}
		commands = slices.Insert(commands, 1, "SET PERSIST replica_parallel_type = 'LOGICAL_CLOCK';")
	}
	for i := range commands {
		commands[i] = r.vars.spell(commands[i])
	}
	r.add(r.unlessPrimary(Unordered), name,
		fmt.Sprintf("%s=OFF with %d workers: rows of one key can be published out of order", r.vars.spell(name), workers),
		usePrimary+", or "+SetVariable(r.vars.spell(name), on), commands...)
}

func (r *Report) checkGroup(query Query) error {
	if r.Group == "" {
		return nil
	}
	// Unlike performance_schema, this function needs no privilege. It fails unless the member is online in a majority.
	_, err := query("SELECT group_replication_get_communication_protocol()")
	switch {
	case mysqlconn.HasCode(err, mysqlconn.CodeFunctionFailed):
		if len(r.channels) == 0 {
			r.add(r.unlessPrimary(Stale), "replication", "the server is not an online member of its replication group",
				usePrimary+r.ifPrimary()+", or rejoin the group", "START GROUP_REPLICATION;")
		}
		return nil
	case mysqlconn.HasCode(err, mysqlconn.CodeNoDefaultDatabase, mysqlconn.CodeNoFunction): // before 8.0.16
	case err != nil:
		return fmt.Errorf("reading the Group Replication state: %w", err)
	}
	if !r.followsGroup() || r.options.Primary {
		return nil
	}
	const workers = "performance_schema.replication_applier_status_by_worker"
	rows, err := query("SELECT TIMESTAMPDIFF(SECOND, APPLYING_TRANSACTION_ORIGINAL_COMMIT_TIMESTAMP, NOW(6)) AS delay " +
		"FROM " + workers + " WHERE CHANNEL_NAME = 'group_replication_applier' AND APPLYING_TRANSACTION <> ''")
	if mysqlconn.Denied(err) {
		r.add(Warning, "replica delay", "the relay cannot see the delay of this group member, so the reported lag does "+
			"not include it",
			"set source.read_from to primary, or grant access", "GRANT SELECT ON "+workers+" TO "+r.Account+";")
		return nil
	}
	for _, row := range rows {
		r.noteDelay(row["delay"])
	}
	return err
}

// followsGroup reports whether other members of the server's group accept writes.
func (r *Report) followsGroup() bool {
	return r.Group != "" && (r.readOnly() || r.vars["group_replication_single_primary_mode"] == off)
}

// MayCatchUp reports whether replication may still bring the server transactions beyond those it has executed, and
// whether a stopped applier is holding some back.
func (r *Report) MayCatchUp(executed *gtid.Set) (may, stopped bool) {
	for _, c := range r.channels {
		if c.applies() && c["Replica_IO_Running"] != "No" {
			return true, false
		}
		received, err := gtid.ParseSet(c["Retrieved_Gtid_Set"] + c["Gtid_IO_Pos"]) // of MySQL and of MariaDB
		if err != nil || !executed.ContainsSet(received) {
			may, stopped = true, stopped || !c.applies()
		}
	}
	return may || r.applying || r.followsGroup() || r.readOnly() && (r.Replica() || !r.visible), stopped
}
