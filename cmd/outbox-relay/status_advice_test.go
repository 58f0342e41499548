package main

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func wantCount(t *testing.T, text, part string, want int) {
	t.Helper()
	if got := strings.Count(text, part); got != want {
		t.Errorf("%q occurs %d times, want %d:\n%s", part, got, want, text)
	}
}

func TestStatusSaysThatAStdoutRunDoesNotPublish(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	s.awaitReadyz(s.start("run", "--sink=stdout"), 200, "active")
	holds(t, s.exits(0, "status"), []string{"nothing reaches Kafka", "sink         stdout\n"})
}

func TestAPastedSkipOfAnOversizedRowReportsTheLostValue(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	dead := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	away, file := s.fromElsewhere()
	r := away.start("run", file, "--set=on_halt=wait", "--set=poison.topic="+dead, "--set=source.password=relay",
		"--set=kafka.compression=none")
	s.awaitReadyz(r, 200, "active")
	insert := "INSERT INTO " + s.table + " VALUES (NULL, 'a', 'k', 'e', JSON_QUOTE(REPEAT('x', 1200000)))"
	mysqlExec(t, sandbox.SharedMySQL(t), insert)
	s.awaitReadyz(r, 503, "halted")
	status := s.exits(1, "status")
	for _, part := range []string{"Halted at", "too_large", "--give-up --config", "--give-up --all"} {
		wantCount(t, status, part, 1)
	}
	beforeAudit, _, _ := strings.Cut(status, "\naudit ") // the audit lists the table too
	wantCount(t, beforeAudit, s.table, 1)
	wantCount(t, status, "password", 0)
	_, reason := s.get("/readyz")
	wantCount(t, reason, "password", 0)
	wantCount(t, reason, "--dead-letter", 1)
	_, command, _ := strings.Cut(reason, "outbox-relay skip ")
	command, _, _ = strings.Cut("skip "+command, "\n")
	holds(t, away.exits(0, append(strings.Fields(command), "--dead-letter")...), []string{"without its value"})
	r.awaitLog(`WARN msg="the dead letter does not keep`)
}

func TestAColumnsHaltSaysThatTheRowIsOlderThanTheColumn(t *testing.T) {
	t.Parallel()
	s, m := newPrintSite(t, "file"), sandbox.SharedMySQL(t)
	mysqlExec(t, m, "ALTER TABLE "+s.table+" RENAME COLUMN payload TO body")
	s.catchUp("--sink=kafka")
	s.insert("old")
	mysqlExec(t, m, "ALTER TABLE "+s.table+" ADD payload JSON")
	holds(t, s.exits(4, "run"), []string{"when it was written", "must fit the columns of this row"})
}

func TestSettingAFirstPositionDoesNotClaimThatRowsAreSkipped(t *testing.T) {
	t.Parallel()
	s := newSite(t, rules(nothingListens, nothingListens, "app.o", ""))
	out := s.exits(0, "checkpoint", "set", someUUID+":1", "--offline")
	wantCount(t, out, "never to be published", 0)
	wantCount(t, out, ": 1 transaction: ", 1)
}
