package main

import (
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
)

func TestTheACLScriptWarnsBeforeItAllowsEveryTopic(t *testing.T) {
	t.Parallel()
	s := newSite(t, `source: {address: "127.0.0.1:1", user: relay}
tables: [{table: app.o, topic: "{aggregate_type|topic}.events"}]
kafka: {brokers: ["127.0.0.1:1"]}
`)
	cfg, err := config.Load(config.Options{File: s.dir + "/outbox-relay.yaml"})
	if err != nil {
		t.Fatal(err)
	}
	writer := setup.KafkaCommands(cfg)
	one := writer.AllowTopic("invoice.events", admin.Write)
	every := writer.AllowRule(writer.Probe("invoice.events", admin.Write), admin.Write)

	script := aclScript([]string{one, every}, []*config.Config{cfg, cfg})
	wantCount(t, script, "this allows every topic", 1)
	if !strings.HasPrefix(script, one+"\n# ") || !strings.HasSuffix(script, "instead.\n"+every) {
		t.Errorf("the warning is not between the commands:\n%s", script)
	}
}
