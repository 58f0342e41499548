package e2e_test

import (
	"strconv"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestAnIdleAuditLogsInOncePerPass(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false)
	s.run()
	s.add("order", "first")
	s.expectVerified(1)
	counter := func(name string) int {
		n, err := strconv.Atoi(s.value(
			"SELECT VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME = '" + name + "'"))
		sandbox.Require(t, err)
		return n
	}
	began := time.Now()
	logins, statements := counter("Connections"), counter("Questions")
	for range 3 {
		s.audited()
	}
	logins, statements = counter("Connections")-logins, counter("Questions")-statements
	passes := int(time.Since(began) / *auditDelay) + 1
	t.Logf("the relay made %d logins and %d statements during at most %d passes", logins, statements, passes)
	if logins > passes+passes/2 { // the binlog readers log in now and then
		t.Error("too many logins")
	}
}

//tier:long
func TestTheAuditDoesNotFetchAColumnThatNoRuleUses(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false)
	s.exec("ALTER TABLE orders_outbox ADD unused INT NOT NULL DEFAULT 7 FIRST")
	s.exec("SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON")
	s.run(auditRepairs)
	s.add("order", "first")
	s.expectVerified(1)
	reads := func(column string) string {
		return s.value("SELECT COUNT(*) FROM mysql.general_log " +
			"WHERE argument LIKE 'SELECT %`" + column + "`%' AND argument NOT LIKE '%general_log%'")
	}
	if used, unused := reads("event_type"), reads("unused"); used == "0" || unused != "0" {
		t.Errorf("%s statements select a column of the rule, and %s the unused one", used, unused)
	}
	s.addUnlogged("lost")
	s.expectRepair(s.idOf("lost"))
}
