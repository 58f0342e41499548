package config_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/config"
)

func TestAuditKeys(t *testing.T) {
	t.Parallel()
	const base = "source: {address: db, user: u}\nkafka: {brokers: [k]}\ntables: [{table: a.b}]\naudit: "
	for section, fault := range map[string]string{
		"{enabled: true}": "", "{enabled: true, delay: 5s, on_missing: repair}": "",
		"{delay: 0s}": "audit.delay", "{delay: 2h}": "audit.delay", "{on_missing: fix}": "audit.on_missing",
	} {
		path := filepath.Join(t.TempDir(), "relay.yaml")
		if err := os.WriteFile(path, []byte(base+section), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := config.Load(config.Options{File: path})
		if (err == nil) != (fault == "") || err != nil && !strings.Contains(err.Error(), fault) {
			t.Errorf("%s: %v", section, err)
		}
	}
}

func TestTheAuditIsOnWhereverItCanApply(t *testing.T) {
	t.Parallel()
	const (
		base    = "source.user=u kafka.brokers=k:9092 tables.0.table=a.o "
		one     = "source.address=db "
		two     = "sources.0.name=a sources.0.address=a sources.1.name=b sources.1.address=b "
		deletes = "tables.0.after_publish.action=delete "
		polls   = "source.mode=poll "
	)
	for _, c := range []struct {
		sets             string
		audits, required bool
	}{
		{one, true, false},
		{one + "audit.delay=5s", true, false},
		{one + "audit.enabled=false", false, false},
		{one + "audit.enabled=true", true, true},
		{one + deletes, true, false},
		{one + polls, true, false},
		{one + polls + deletes, false, false},
		{one + polls + deletes + "tables.1.table=b.o", true, false},
		{one + polls + deletes + "audit.enabled=true", true, true},
		{two + polls + deletes, false, false},
		{two + deletes + "sources.0.mode=poll", true, false},
	} {
		cfg, err := config.Load(config.Options{Search: []string{}, Sets: strings.Fields(base + c.sets)})
		if err != nil {
			t.Fatalf("%s: %v", c.sets, err)
		}
		if cfg.Audits() != c.audits || cfg.RequiresAudit() != c.required {
			t.Errorf("%s: audits %t, required %t", c.sets, cfg.Audits(), cfg.RequiresAudit())
		}

		printed := string(config.Print(cfg))
		if want := fmt.Sprintf("audit:\n  enabled: %t\n", c.audits); !strings.Contains(printed, want) {
			t.Errorf("%s: want %q in\n%s", c.sets, want, printed)
		}
	}
}
