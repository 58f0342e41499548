package app

import (
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

func TestTheHeadroomIsFoundWithoutTheReadersLogin(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	down := sandbox.RunProxy(t, m.Addr())
	down.Refuse(true)
	cfg, err := config.Load(config.Options{Search: []string{}, Sets: []string{
		"source.address=" + m.Addr(), "source.user=root", "kafka.brokers=k.invalid:9092", "tables.0.table=a.b",
	}})
	sandbox.Require(t, err)
	cfg.Source.Addresses = []string{down.Addr(), m.Addr()}

	login := setup.Login(cfg)
	login.Address = m.Addr()
	server, err := binlog.Inspect(t.Context(), login)
	sandbox.Require(t, err)
	var retention int64
	sandbox.Require(t, m.DB(t, "").QueryRow("SELECT @@global.binlog_expire_logs_seconds").Scan(&retention))
	var file string
	sandbox.Require(t, m.DB(t, "").QueryRow("SHOW BINARY LOGS").Scan(&file, new(any), new(any)))

	for name, c := range map[string]struct {
		at     binlog.Place
		before int64
	}{
		"the server's own position": {binlog.Place{Server: server.UUID, File: file, Position: 4}, 4},
		"another server's position": {binlog.Place{Server: gtid.UUID{1}, File: file, Position: 4}, -1},
		"a purged position":         {binlog.Place{Server: server.UUID, File: "gone.000001", Position: 4}, -1},
		"a first checkpoint":        {binlog.Place{}, -1},
	} {
		kept, err := (&binlogSource{cfg: cfg}).Distance(t.Context(), mysqlconn.Login{}, c.at)
		if err != nil || kept.Before != c.before || int64(kept.Retention.Seconds()) != retention {
			t.Errorf("%s: got %+v, %v", name, kept, err)
		}
	}

	cfg.Source.Addresses = []string{down.Addr()}
	if kept, err := (&binlogSource{cfg: cfg}).Distance(t.Context(), mysqlconn.Login{}, binlog.Place{}); err == nil {
		t.Errorf("without a server, got %+v", kept)
	}
}
