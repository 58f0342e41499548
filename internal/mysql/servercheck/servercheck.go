// Package servercheck decides whether a MySQL server can deliver the rows of the watched tables.
//
// The check command prints its findings. The binlog reader acts on the same findings when it connects and while it
// runs. The checks change nothing. They need REPLICATION CLIENT and some privilege on each table, and report what they
// cannot see without them.
package servercheck

import (
	"strings"
	"time"

	"outbox-relay/internal/problem"
)

// Severity says what the relay does about a Finding. A higher value is worse, and the relay reads the server whose
// worst finding is lowest. All values up to Warning count as equally good.
type Severity int

const (
	// Passed is a check that found nothing wrong.
	Passed Severity = iota
	// Advice does no harm now. Only the check command shows it.
	Advice
	// Warning is reported, and the server is read.
	Warning
	// Unordered is a server that may log rows out of commit order.
	Unordered
	// Idle is a server that takes no writes and has no source. The relay is not ready while it reads one.
	Idle
	// Stale is a replica that is cut off from its source. The relay is not ready while it reads one.
	Stale
	// Unusable is a server that must not be read.
	Unusable
)

// Finding is the result of one check.
type Finding struct {
	Name     string // of the check; a fixed set, used as a metric label
	Severity Severity
	Detail   string
	Remedy   string
	Commands []string // SQL that applies the remedy
	Rules    *Rules   // only for BinlogFilter and ReplicationFilter
	Err      error    // why the server cannot be checked, if that is the finding
}

// Names of the checks that can find a server Unusable.
const (
	LogBin            = "log_bin"
	GTIDMode          = "gtid_mode"
	Format            = "binlog_format"
	RowImage          = "binlog_row_image"
	ReplicaUpdates    = "log_replica_updates"
	BinlogFilter      = "binlog filter"
	ReplicationFilter = "replication filter"
	View              = "view"
)

// Steps returns the remedy with its commands.
func (f Finding) Steps() problem.Steps {
	if f.Remedy == "" {
		return nil
	}
	return problem.Steps{problem.Run(problem.Fix, f.Remedy, strings.Join(f.Commands, " "))}
}

// Worst returns the first of the most severe findings.
func Worst(findings []Finding) Finding {
	var worst Finding
	for _, f := range findings {
		if f.Severity > worst.Severity {
			worst = f
		}
	}
	return worst
}

// Options describe the relay that wants to read the server.
type Options struct {
	Tables []Table
	// Primary says that the application writes to this server if it is writable, whatever replication channels it has.
	Primary bool
	// FilePositions says that the relay reads by file and offset, and so needs no GTIDs.
	FilePositions bool
}

// Report is the state of a server.
type Report struct {
	Findings []Finding
	// Delay is how far the server lags behind its source; 0 if it has none or does not say.
	Delay time.Duration
	// Account is the relay's account, quoted for a GRANT.
	Account string
	// Group is the name of the server's replication group; empty if it has none.
	Group string

	options  Options
	vars     variables
	channels []channel
	visible  bool // the account may list the channels
	logsPart bool // the server has a binlog filter
	applying bool // a Galera node may have transactions of its cluster to come
}

// InspectAccount returns a report without findings. It has only what a GRANT depends on.
func InspectAccount(query Query) (*Report, error) {
	r := &Report{}
	var err error
	if r.vars, err = readVariables(query); err != nil {
		return nil, err
	}
	if r.Account, err = readAccount(query); err != nil {
		return nil, err
	}
	return r, nil
}

// Inspect checks a server's settings, filters and replication. An error means that the server did not respond.
func Inspect(query Query, o Options) (*Report, error) {
	r, err := InspectAccount(query)
	if err != nil {
		return nil, err
	}
	r.options = o
	r.Group = strings.ToLower(r.vars["group_replication_group_name"])
	r.options.Primary = o.Primary && !r.readOnly()
	r.checkSettings()
	for _, check := range []func(Query) error{r.checkBinlogFilter, r.checkChannels, r.checkGroup, r.checkGalera} {
		if err := check(query); err != nil {
			return nil, err
		}
	}
	r.checkReplicaUpdates()
	return r, nil
}

func (r *Report) add(severity Severity, name, detail, remedy string, commands ...string) {
	for i := range commands {
		commands[i] = r.Persist(commands[i])
	}
	r.Findings = append(r.Findings, Finding{name, severity, detail, remedy, commands, nil, nil})
}

// Replica reports whether the server has a replication channel or belongs to a group.
func (r *Report) Replica() bool { return len(r.channels) > 0 || r.Group != "" }

// Galera reports whether the server is a Galera node, such as one of Percona XtraDB Cluster.
func (r *Report) Galera() bool { return r.vars["wsrep_on"] == on }

// StorageReader reports whether the server has no binlog and can write nothing, not even by replication. The former
// writer of an Aurora cluster is one after a failover.
func (r *Report) StorageReader() bool {
	return r.vars["innodb_read_only"] == on && r.vars[LogBin] != on
}

func (r *Report) readOnly() bool {
	return r.vars["read_only"] == on || strings.HasPrefix(r.vars["read_only"], "NO_LOCK") || // MariaDB 12
		r.vars["innodb_read_only"] == on
}

func (r *Report) foldsCase() bool { return r.vars.number("lower_case_table_names") != 0 }
