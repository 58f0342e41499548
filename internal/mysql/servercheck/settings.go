package servercheck

import (
	"fmt"
	"slices"
)

// SetVariable returns the remedy of setting a variable, for servers with and without SET PERSIST.
func SetVariable(name, value string) string {
	return fmt.Sprintf("set %s=%s (on a managed server, in its parameter group)", name, value)
}

// EnableBinlog is the remedy for a server without a binlog.
const EnableBinlog = "start the server with --log-bin, or without --skip-log-bin; on RDS enable automated backups, " +
	"on Cloud SQL point-in-time recovery, " +
	"and on Aurora use the writer and set binlog_format=ROW in the cluster parameter group"

// EnableGTIDs returns the remedy for a server without GTIDs. A relay can run during it.
func EnableGTIDs() string {
	return SetVariable(GTIDMode, on) + ", following the steps in docs/reference/checkpoints.md#switching-to-gtids"
}

func (r *Report) checkSettings() {
	r.require(LogBin, on, "the server writes no binlog", EnableBinlog+"; rows that are not in any server's binlog can "+
		"only be published with a snapshot")
	if !r.options.FilePositions && !r.vars.mariaDB() {
		r.require(GTIDMode, on, "the relay needs GTIDs to record its position",
			"set source.position to file, which cannot follow a failover; or set source.mode to poll; or "+
				SetVariable(GTIDMode, on)+", finishing each step on every server before the next; "+
				"outbox rows written until then can only be published with a snapshot",
			gtidSteps(r.vars[GTIDMode])...)
	}
	r.require(Format, "ROW", "the binlog may hold statements instead of rows",
		SetVariable(Format, "ROW")+" and reconnect the application", "SET PERSIST binlog_format = 'ROW';")
	if r.vars.mariaDB() && r.vars["sync_binlog"] == "0" { // its default; on MySQL that is the operator's choice
		r.add(Advice, "sync_binlog", "sync_binlog=0: a power failure can leave committed rows out of the binlog",
			SetVariable("sync_binlog", "1"), "SET PERSIST sync_binlog = 1;")
	}
}

func (r *Report) require(name, want, effect, remedy string, commands ...string) {
	if got := r.vars[name]; got != want {
		r.add(Unusable, name, fmt.Sprintf("%s=%s: %s", name, got, effect), remedy, commands...)
		return
	}
	r.add(Passed, name, want, "")
}

// gtidSteps returns the statements that lead from mode to ON. A step back would log transactions without GTIDs.
func gtidSteps(mode string) []string {
	steps := []string{"SET PERSIST enforce_gtid_consistency = ON;"}
	modes := []string{"OFF_PERMISSIVE", "ON_PERMISSIVE", on}
	for _, next := range modes[slices.Index(modes, mode)+1:] {
		steps = append(steps, "SET PERSIST gtid_mode = "+next+";")
	}
	return steps
}

func (r *Report) checkReplicaUpdates() {
	if r.vars[ReplicaUpdates] != off {
		return
	}
	severity := Advice
	if r.Replica() && !r.options.Primary || r.readOnly() || r.Galera() {
		severity = Unusable
	}
	name, unlogged := r.vars.spell(ReplicaUpdates), ""
	if r.options.FilePositions || r.vars.mariaDB() { // their positions need not show the gap
		unlogged = "; rows replicated until then can only be published with a snapshot"
	}
	r.add(severity, ReplicaUpdates, name+"=OFF: replicated rows are not written to this server's binlog",
		usePrimary+", or "+SetVariable(name, on)+" and restart this server"+r.ifPrimary()+unlogged)
}

const usePrimary = "add the primary to source.address"

// ifPrimary returns the other remedy for a writable server, whose channels may be left over or carry other data.
func (r *Report) ifPrimary() string {
	if r.readOnly() || r.options.Primary || !r.Replica() {
		return ""
	}
	return " (if this server is the primary, set source.read_from to primary instead)"
}
