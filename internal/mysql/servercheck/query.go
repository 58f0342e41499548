package servercheck

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/quote"
)

// Row is a row of a result by column name. NULL is the empty string.
type Row map[string]string

// Query runs one small statement. The rows are nil only if the response is not a result set.
type Query func(statement string) ([]Row, error)

const queryTimeout = 10 * time.Second

// On returns the Query of a connection. Each statement has ten seconds.
func On(c *mysqlconn.Conn) Query {
	return func(statement string) ([]Row, error) {
		if err := c.SetDeadline(time.Now().Add(queryTimeout)); err != nil {
			return nil, err
		}
		result, err := c.Execute(statement)
		if err != nil || result.Resultset == nil || len(result.Fields) == 0 {
			return nil, err
		}
		rows := make([]Row, len(result.Values))
		for i := range rows {
			rows[i] = make(Row, len(result.Fields))
			for j, field := range result.Fields {
				if rows[i][currentName.Replace(string(field.Name))], err = result.GetString(i, j); err != nil {
					return nil, err
				}
			}
		}
		return rows, nil
	}
}

// currentName maps the column and variable names of older servers to today's.
var currentName = strings.NewReplacer("Slave", "Replica", "slave", "replica", "Master", "Source")

// Either runs a statement, or its older form if the server cannot parse it.
func (query Query) Either(current, older string) ([]Row, error) {
	rows, err := query(current)
	if mysqlconn.HasCode(err, mysqlconn.CodeSyntax) {
		return query(older)
	}
	return rows, err
}

// Channels returns the status of each replication channel of a connection's server.
func Channels(c *mysqlconn.Conn) ([]Row, error) {
	return On(c).Either(mysqlsession.ReplicaStatusSQL(c.GetServerVersion()))
}

// variables are global variables by name. Those that the server does not have are absent.
type variables map[string]string

const on, off = "ON", "OFF"

func readVariables(query Query) (variables, error) {
	rows, err := query(`SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'basedir', 'log_bin', 'gtid_mode',
 'binlog_format', 'read_only', 'innodb_read_only', 'lower_case_table_names', 'log_replica_updates', 'log_slave_updates',
 'replica_parallel_workers', 'slave_parallel_workers', 'replica_parallel_type', 'slave_parallel_type',
 'replica_preserve_commit_order', 'slave_preserve_commit_order', 'group_replication_group_name',
 'group_replication_single_primary_mode', 'wsrep_on', 'binlog_expire_logs_seconds', 'expire_logs_days',
 'binlog_expire_logs_auto_purge', 'binlog_space_limit', 'aurora_version', 'aad_auth_only', 'sync_binlog', 'port',
 'gtid_domain_id', 'wsrep_gtid_mode', 'wsrep_gtid_domain_id', 'wsrep_node_name', 'wsrep_forced_binlog_format',
 'binlog_storage_engine', 'replicate_events_marked_for_skip', 'replicate_do_db', 'replicate_ignore_db',
 'replicate_do_table', 'replicate_ignore_table', 'replicate_wild_do_table', 'replicate_wild_ignore_table',
 'azure_server_name', 'partial_revokes')`)
	if err != nil {
		return nil, fmt.Errorf("reading the global variables: %w", err)
	}
	vars := variables{}
	for _, row := range rows {
		vars[currentName.Replace(row["Variable_name"])] = row["Value"]
	}
	return vars, nil
}

func (v variables) number(name string) int64 {
	n, _ := strconv.ParseInt(v[name], 10, 64) // 0 if absent
	return n
}

func (v variables) mariaDB() bool { return mysqlsession.IsMariaDB(v["version"]) }

// persists reports whether the server has SET PERSIST.
func (v variables) persists() bool { return !v.mariaDB() && !mysqlsession.IsMySQL57(v["version"]) }

// spell rewrites a statement about replication for MariaDB and for MySQL before 8.0.26.
func (v variables) spell(statement string) string {
	var patch int
	if _, err := fmt.Sscanf(v["version"], "8.0.%d", &patch); v.persists() && (err != nil || patch >= 26) {
		return statement
	}
	return strings.NewReplacer(" REPLICA", " SLAVE", "replica_", "slave_").Replace(statement)
}

// MariaDB reports whether the server is MariaDB.
func (r *Report) MariaDB() bool { return r.vars.mariaDB() }

// Persist returns a SET PERSIST statement in the form that this server takes.
func (r *Report) Persist(statement string) string { return persist(statement, r.vars.persists()) }

func persist(statement string, supported bool) string {
	if setting, ok := strings.CutPrefix(statement, "SET PERSIST "); ok && !supported {
		return "SET GLOBAL " + strings.TrimSuffix(setting, ";") + " /* also in my.cnf */;"
	}
	return statement
}

func readAccount(query Query) (string, error) {
	rows, err := query("SELECT CURRENT_USER() AS account")
	if err != nil || len(rows) == 0 {
		return "", err
	}
	user, host, hasHost := strings.CutLast(rows[0]["account"], "@") // a user name may contain an @, a host may not
	if !hasHost {
		return quote.SQL(user), nil
	}
	return quote.SQL(user) + "@" + quote.SQL(host), nil
}
