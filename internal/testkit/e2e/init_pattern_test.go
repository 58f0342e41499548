package e2e_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const tenantOutbox = routedOutbox + "payload TEXT, status CHAR(12) NOT NULL DEFAULT 'PENDING'"

// addTenant creates a table whose name is "database.table" after the name of the site's database.
func (s *layoutSite) addTenant(t *testing.T, name, columns string, rows ...string) {
	t.Helper()
	database, _, _ := strings.Cut(s.Database()+name, ".")
	sandbox.Require(t, s.ExecMany(testContext(t),
		fmt.Sprintf("CREATE DATABASE IF NOT EXISTS %s; GRANT ALL ON %[1]s.* TO %s", database, s.Database())))
	if database != s.Database() {
		t.Cleanup(func() { s.DB.ExecContext(context.Background(), "DROP DATABASE IF EXISTS "+database) })
	}
	s.initTable(t, s.Database()+name, columns, rows...)
}

func TestInitWithAPatternPublishesALaterTenant(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"binlog", "poll"} {
		for part, pattern := range map[string]string{"database": "_t%.outbox", "table": ".outbox_%"} {
			t.Run(mode+" "+part, func(t *testing.T) {
				t.Parallel()
				s := newLayoutSite(t, sandbox.SharedMySQL(t))
				tenant := func(n string) string { return strings.Replace(pattern, "%", n, 1) }
				s.addTenant(t, tenant("1"), tenantOutbox, "payload='old', status='SENT'")
				s.addTenant(t, tenant("2"), tenantOutbox) // its samples would suggest other statuses
				config := s.run(t, 0, "init", s.Database()+pattern, "--mysql", s.url, "--set=source.mode="+mode)
				start, err := s.Executed(testContext(t))
				sandbox.Require(t, err)
				s.start = start.String()
				s.addTenant(t, tenant("3"), tenantOutbox, "payload='later'")
				s.wantRecords(t, config, "t 7 later id=1")
			})
		}
	}
}

func TestInitWarnsWhenItListsThePatternsTables(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	s.addTenant(t, "_t1.outbox", tenantOutbox)
	s.addTenant(t, "_t2.outbox", routedOutbox+"body JSON")
	binary, err := sandbox.Relay(testContext(t), sandbox.Build{})
	sandbox.Require(t, err)
	var stderr strings.Builder
	cmd := exec.CommandContext(testContext(t), binary, "init", s.Database()+"_t%.outbox", "--mysql", s.url)
	cmd.Env, cmd.Stderr = []string{"MYSQL_PASSWORD=relay"}, &stderr
	sandbox.Require(t, cmd.Run())
	wantProposed(t, stderr.String(), "_t%.outbox later are NOT published")
	wantProposed(t, stderr.String(), "_t2.outbox need different rules")
}

//tier:long
func TestCheckNamesTheTenantThatAListOmits(t *testing.T) {
	t.Parallel()
	s := &layoutSite{Site: site(t, e2e.SiteOptions{NoTopics: true})}
	s.url = "mysql://" + s.Database() + "@" + sandbox.SharedMySQL(t).Addr()
	for _, n := range []string{"1", "2", "3"} {
		s.addTenant(t, "_t"+n+".outbox", tenantOutbox, "payload='of "+n+"'")
	}
	s.addTenant(t, "_other.outbox", "id SERIAL, letter TEXT")
	config := s.run(t, 0, "init", s.Database()+"_t1.outbox", s.Database()+"_t2.outbox", "--mysql", s.url,
		"--brokers", strings.Join(sandbox.SharedKafka(t).Addrs(), ","), "--set=source.start=snapshot",
		"--set=http.address=127.0.0.1:0", "--set=checkpoint.path=list.checkpoint",
		"--set=kafka.create_topics.enabled=true")
	write := func(config string) {
		sandbox.Require(t, os.WriteFile(filepath.Join(s.Dir, "outbox-relay.yaml"), []byte(config), 0o600))
	}
	write(config)
	for _, mode := range []string{"binlog", "poll"} {
		sets := []string{"check", "--json", "--set=source.mode=" + mode}
		if mode == "poll" {
			sets = append(sets, "--set=tables.0.after_publish.action=delete", "--set=tables.1.after_publish.action=delete")
		}
		wantProposed(t, s.run(t, 0, sets...), "but do not publish "+s.Database()+`_t3.outbox"`)
	}

	// The advice publishes the omitted rows and those of later tenants, and repeats none.
	wantPublished := func(want ...string) {
		t.Helper()
		out := s.run(t, 0, "run", "--sink=stdout", "--until-caught-up", "--set=audit.enabled=false")
		for _, payload := range want {
			wantProposed(t, out, payload)
		}
		if strings.Count(out, "\n") != len(want) {
			t.Errorf("want only %q in\n%s", want, out)
		}
	}
	wantPublished("of 1", "of 2")
	const rule = `  - {table: "%s%s.outbox", from: %s, preset: none, topic: t, key: "{id}", value: "{payload}"}` + "\n"
	added := fmt.Sprintf(rule, s.Database(), "_t3", "snapshot") + fmt.Sprintf(rule, s.Database(), "_t%", "latest")
	write(strings.Replace(config, "\nkafka:", "\n"+added+"kafka:", 1))
	wantPublished("of 3")
	s.addTenant(t, "_t4.outbox", tenantOutbox, "payload='of 4'")
	wantPublished("of 4")
	if out := s.run(t, 0, "check"); strings.Contains(out, "do not publish") {
		t.Error(out)
	}
}
