package afterpublish

import (
	"context"
	"strings"
	"sync"
	"testing"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestRetentionSeesTheLagOfANamedMariaDBConnection(t *testing.T) {
	t.Parallel()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	source := sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	replica := sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	for _, m := range []*sandbox.MySQL{source, replica} {
		sandbox.Require(t, m.Exec(ctx, "CREATE DATABASE late", "CREATE TABLE late.t (id INT PRIMARY KEY)", m.ResetSQL()))
	}
	sandbox.Require(t, source.Exec(ctx, "SET STATEMENT timestamp = 1000000000 FOR INSERT INTO late.t VALUES (1)"))

	// The lock keeps the replica at that old transaction.
	login := mysqlconn.Login{Address: replica.Addr(), User: "root"}
	blocker := must(mysqlconn.Dial(ctx, login))
	must(blocker.Rows(ctx, mysqlconn.DefaultTimeout, "LOCK TABLES late.t READ"))
	_, port, _ := strings.Cut(source.Addr(), ":")
	sandbox.Require(t, replica.Exec(ctx,
		"CHANGE MASTER 'named' TO MASTER_HOST='127.0.0.1', MASTER_USER='root', MASTER_SSL=0, MASTER_PORT="+port,
		"START SLAVE 'named'"))

	var replicas replicaLagWatcher
	watcher.Go(func() { replicas.watch(ctx, login) })
	sandbox.Eventually(t, "the replica lags", func() bool { return replicas.lagging.Load() == 1 })
	blocker.Close()
	sandbox.Eventually(t, "the replica has caught up", func() bool { return replicas.lagging.Load() == 0 })
}
