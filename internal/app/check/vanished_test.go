package check

import (
	"os"
	"path/filepath"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

// An account for polling may not read the binlog. check, and so each reload, retried that until its patience ended.
//
//tier:long
func TestCheckOfAPollerDoesNotWaitForAnotherServer(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	sandbox.Require(t, m.Exec(t.Context(), "CREATE USER poller IDENTIFIED BY 'secret'"))
	other := sandbox.RunProxy(t, m.Addr())
	other.Refuse(true)
	file := filepath.Join(t.TempDir(), "outbox-relay.yaml")
	sandbox.Require(t, os.WriteFile(file, []byte(`
source: {address: ["`+m.Addr()+`", "`+other.Addr()+`"], user: poller, password: secret, mode: poll}
tables: [{table: app.outbox}]
kafka: {brokers: ["`+other.Addr()+`"]}`), 0o600))
	cfg, err := config.Load(config.Options{File: file})
	sandbox.Require(t, err)

	items := checkVanishedRows(t.Context(), cfg)
	if attempts := other.Stats().Refused; len(items) > 0 || attempts > 1 {
		t.Errorf("the other server was tried %d times, and the result is %v", attempts, items)
	}
}
