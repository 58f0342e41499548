package afterpublish

import (
	"strings"
	"testing"

	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

func TestSolePrimaryWithALeftoverChannelIsPolled(t *testing.T) {
	t.Parallel()
	ctx, source, promoted := t.Context(), sandbox.SharedMySQL(t), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	x := newOutbox(t, promoted, "id INT PRIMARY KEY", outbox.Policy{Action: outbox.Delete})
	finder := x.o.Primary
	finder.MayBePromoted = true
	refused := func(p primary.Finder, why string) {
		t.Helper()
		s, err := p.Open(ctx)
		if s.Close(); err == nil || !strings.Contains(err.Error(), "is a replica") {
			t.Errorf("%s: the error is %v", why, err)
		}
	}
	// The account does not exist, so the channel keeps connecting and applies nothing.
	_, port, _ := strings.Cut(source.Addr(), ":")
	start := "START REPLICA"
	change := "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_USER='no', SOURCE_PORT="
	if v := promoted.Version(); promoted.MariaDB() || mysqlsession.IsMySQL57(v) || strings.HasPrefix(v, "8.0.") {
		start, change = "START SLAVE", "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_USER='no', MASTER_PORT="
	}
	if promoted.MariaDB() {
		x.exec("GRANT SLAVE MONITOR ON *.* TO " + finder.Login.User)
	}
	x.exec(change + port)

	s := must(finder.Open(ctx))
	defer s.Close()
	if err := s.Confirm(ctx); err != nil || !strings.Contains(finder.Doubt(ctx, s), "stopped replication channel") {
		t.Errorf("the error is %v, and the doubt %q", err, finder.Doubt(ctx, s))
	}
	must(finder.Preferring(s.Login).Open(ctx)).Close()
	several := finder
	several.Addresses = []string{promoted.Addr(), source.Addr()} // the second refuses this account
	refused(several, "another server may be the primary")
	refused(x.o.Primary, "in binlog mode")

	declared, former := x.o.Primary, x.o.Primary.Login
	declared.MayReplicate, former.Address = true, source.Addr()
	must(declared.ForRowsOf(s.Login).Open(ctx)).Close()
	if successor, err := declared.ForRowsOf(former).Open(ctx); err == nil {
		successor.Close()
		t.Error("rows are marked on a replica that may not have them yet")
	}

	x.exec(start)
	refused(finder, "the channel runs")
	if err := s.Confirm(ctx); err == nil {
		t.Error("the session goes on writing after the server has become a replica")
	}
}

func TestCommitsDoNotRepeatARefusedStatement(t *testing.T) {
	t.Parallel()
	ctx, x := t.Context(), newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY", outbox.Policy{Action: outbox.Delete})
	x.exec("REVOKE REPLICATION SLAVE, REPLICATION CLIENT ON *.* FROM " + x.o.Primary.Login.User)
	s := must(x.o.Primary.Open(ctx))
	defer s.Close()
	questions := func() string {
		const statement = "SHOW SESSION STATUS WHERE Variable_name IN ('Com_show_slave_status', 'Com_show_replica_status')"
		return must(s.Rows(ctx, statementTimeout, statement))[0][1]
	}
	before := questions()
	must(s.Write(ctx, "DO 1", "DO 2"))
	if after := questions(); after != before || s.Role != mysqlsession.Writable {
		t.Errorf("the role is %v, and it was asked for %s times, then %s times", s.Role, before, after)
	}
}

// MariaDB 12 is not among the test servers, so its values take the place of the variable.
func TestReadOnlyIsRecognizedAsAWord(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY", outbox.Policy{Action: outbox.Delete})
	for value, want := range map[string]string{
		"0": "0", "1": "1", "'OFF'": "0", "'ON'": "1", "'NO_LOCK'": "1", "'NO_LOCK_NO_ADMIN'": "1",
	} {
		x.expect(strings.Replace(mysqlsession.ReadOnlySQL, "@@global.read_only", value, 1), want)
	}
}
