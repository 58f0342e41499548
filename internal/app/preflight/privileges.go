package preflight

import (
	"fmt"

	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/router"
)

// Grant is a MySQL privilege that the relay's account needs, with the reason.
type Grant struct {
	Privileges string `json:"privileges"` // REPLICATION SLAVE
	On         string `json:"on"`         // *.* or a quoted name
	Why        string `json:"why"`
}

// SQL returns the statement that grants the privilege to an account, such as 'relay'@'%'.
func (g Grant) SQL(account string) string {
	privileges := g.Privileges
	if comment, ok := onlyOn[privileges]; ok {
		privileges = "USAGE " + comment + " , " + privileges + " */"
	}
	return fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, g.On, account)
}

// onlyOn has the version comment for each privilege that only some servers know, so that one script runs on all.
var onlyOn = map[string]string{
	"XA_RECOVER_ADMIN": "/*!80000", "SESSION_VARIABLES_ADMIN": "/*!80014", "SLAVE MONITOR": "/*M!", "BINLOG ADMIN": "/*M!",
}

// SourceGrants returns the privileges needed to read the tables from the source. See also [CheckpointGrant].
func SourceGrants(tables []router.TableName) []Grant {
	grants := []Grant{
		{"REPLICATION SLAVE", "*.*", "to read the binlog; nothing works without it"},
		{"REPLICATION CLIENT", "*.*", "to see filters, stopped replication, replica delay and binlog retention headroom"},
	}
	for _, t := range tables {
		grants = append(grants, tableGrant(t))
	}
	return append(grants,
		Grant{"XA_RECOVER_ADMIN", "*.*", "to see prepared XA transactions at a first start; needed only with XA"})
}

// tableGrant is the privilege to read a table, or the databases of a pattern.
func tableGrant(t router.TableName) Grant {
	return Grant{"SELECT", servercheck.Table(t).GrantTarget(),
		"to look up the table and its columns (required under binlog_row_metadata=MINIMAL), and for snapshots"}
}

// CheckpointGrant is the privilege to keep checkpoints in a table of the schema.
func CheckpointGrant(schema string) Grant {
	return Grant{"SELECT, INSERT, UPDATE, DELETE, CREATE", sqlname.Quote(schema) + ".*",
		"to keep the checkpoint (checkpoint.store: mysql); CREATE for the first start, DELETE for checkpoint reset"}
}
