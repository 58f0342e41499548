package sandbox

import (
	"context"
	"maps"
	"slices"
)

// This file imitates the reported defaults of managed services on local servers. None of the services was run.
// DESIGN.md has the sources, and what is left out.

// Administrator is the account that a profile has in place of root. It has no password.
const Administrator = "admin"

// MySQLProfile imitates a new server of a managed service.
type MySQLProfile struct {
	options    MySQLOptions
	privileges string   // of the administrator, besides commonPrivileges
	objects    []string // statements that create the service's own tables and procedures
}

// commonPrivileges are those that all of the vendors list. None lists SUPER or SYSTEM_VARIABLES_ADMIN.
const commonPrivileges = `SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, RELOAD, PROCESS, REFERENCES, INDEX, ALTER,
	SHOW DATABASES, CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW,
	SHOW VIEW, CREATE ROUTINE, ALTER ROUTINE, CREATE USER, EVENT, TRIGGER, CREATE ROLE, DROP ROLE, ROLE_ADMIN,
	XA_RECOVER_ADMIN`

var rdsObjects = []string{
	"CREATE TABLE mysql.rds_configuration (name VARCHAR(100) PRIMARY KEY, value VARCHAR(100))",
	"INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL)",
	`CREATE PROCEDURE mysql.rds_set_configuration(setting VARCHAR(100), hours INT)
		UPDATE mysql.rds_configuration SET value = hours WHERE name = setting`,
}

// The profiles for MySQL.
var (
	RDS = MySQLProfile{
		options: MySQLOptions{Version: "8.0", NoGTIDs: true, Args: []string{
			"--basedir=/rdsdbbin/mysql/", "--binlog-format=MIXED", "--gtid-mode=OFF_PERMISSIVE",
			"--performance-schema=OFF", "--sql-mode=NO_ENGINE_SUBSTITUTION",
		}},
		privileges: "APPLICATION_PASSWORD_ADMIN, SET_USER_ID",
		objects:    rdsObjects,
	}

	Aurora = MySQLProfile{
		options: MySQLOptions{Version: "8.0", NoBinlog: true, Args: []string{
			"--basedir=/rdsdbbin/oscar/", "--gtid-mode=OFF_PERMISSIVE", "--partial-revokes=ON",
			"--performance-schema=OFF", "--sql-mode=",
		}},
		privileges: "APPLICATION_PASSWORD_ADMIN, SET_USER_ID, CONNECTION_ADMIN, SHOW_ROUTINE",
		objects:    rdsObjects,
	}

	Azure = MySQLProfile{
		options: MySQLOptions{Version: "8.0", NoGTIDs: true, FoldNames: true, Args: []string{
			"--binlog-row-image=MINIMAL", "--binlog-expire-logs-seconds=0", "--require-secure-transport=ON",
			"--sql-generate-invisible-primary-key=ON",
		}},
		privileges: "REPLICATION_APPLIER, SESSION_VARIABLES_ADMIN, SHOW_ROUTINE",
	}

	CloudSQL = MySQLProfile{
		options: MySQLOptions{Version: "8.4", Args: []string{
			"--binlog-expire-logs-seconds=86400", "--partial-revokes=ON",
		}},
		privileges: "APPLICATION_PASSWORD_ADMIN, CONNECTION_ADMIN, SET_ANY_DEFINER, SHOW_ROUTINE",
	}
)

// Run starts a server with the profile until the test ends. AddArgs and Restart stand for a change of its parameters.
func (p *MySQLProfile) Run(tb TB, certificate *Certificate) *MySQL {
	tb.Helper()
	o := p.options
	o.Certificate = certificate
	m := RunMySQL(tb, o)

	account := []string{
		"CREATE USER " + Administrator,
		"GRANT " + commonPrivileges + ", " + p.privileges + " ON *.* TO " + Administrator + " WITH GRANT OPTION",
	}
	Require(tb, m.Exec(context.Background(), slices.Concat([]string{"SET sql_log_bin = 0"}, p.objects, account)...))
	return m
}

// MSK returns the options with the defaults of Amazon MSK. A resource without ACLs is open to all, and no user with
// a login is a super user.
func MSK(o KafkaOptions) KafkaOptions {
	properties := map[string]string{
		"allow.everyone.if.no.acl.found": "true",
		"auto.create.topics.enable":      "false",
		"unclean.leader.election.enable": "true",
	}
	maps.Copy(properties, o.Properties)
	o.Authorizer, o.Properties = true, properties
	return o
}
