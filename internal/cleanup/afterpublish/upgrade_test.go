package afterpublish

import (
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

// As after an upgrade in place, the row is in a binlog of MySQL 5.7 and its table is on a later version.
//
//tier:long
func TestJSONOfMySQL57IsMarkedAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	const columns = "id INT PRIMARY KEY, published_at DATETIME, doc JSON"
	const insert = `INSERT INTO o VALUES (1, NULL, '{"total": 99.0}')`
	old := newOutbox(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "5.7"}), columns,
		outbox.Policy{Action: outbox.Mark})
	old.exec(insert)
	logged, open := old.o.Primary.Login, old.o.OpenReader

	server, schema := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), old.o.Rules[0].Table.Schema
	sandbox.Require(t, server.Exec(t.Context(), "CREATE DATABASE "+schema, "USE "+schema, "CREATE TABLE o ("+columns+")",
		insert, "CREATE USER "+logged.User, "GRANT SELECT, UPDATE, REPLICATION CLIENT ON *.* TO "+logged.User))
	old.db = server.DB(t, schema)
	old.o.Primary.Login.Address, old.o.Primary.Addresses = server.Addr(), []string{server.Addr()}
	old.o.OpenReader = func(o binlog.Options) (*binlog.Reader, error) {
		o.Login, o.Addresses = logged, []string{logged.Address}
		return open(o)
	}
	old.markThrough(must(binlog.Inspect(t.Context(), logged)).Executed)
	old.expect("COUNT(published_at) FROM o", "1")
}
