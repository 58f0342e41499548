package config_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/config"
)

func loadPolling(t *testing.T, rule string, sets ...string) (*config.Config, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "relay.yaml")
	text := "source: {address: 'db:3306', user: relay, mode: poll}\nkafka: {brokers: ['k:9092']}\n" +
		"tables: [{table: a.b, when: {kind: [x]}, " + rule + "}, {table: a.b}]\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return config.Load(config.Options{File: path, Sets: sets})
}

func TestPollModeImpliesMarkingOnThePrimary(t *testing.T) {
	cfg, err := loadPolling(t, "poll: {order_by: seq}, after_publish: {retention: 7d}")
	if err != nil {
		t.Fatal(err)
	}
	if second := cfg.Tables[1]; second.AfterPublish.Action != config.ActionMark || second.Poll.OrderBy != "seq" ||
		cfg.Source.ReadFrom != config.ReadFromPrimary {
		t.Errorf("read_from %s, second rule %+v", cfg.Source.ReadFrom, second)
	}
}

func TestPollModeRefusals(t *testing.T) {
	for _, c := range []struct{ rule, sets, want string }{
		{"", "kafka.delivery=exactly-once checkpoint.store=kafka", "poll mode cannot deliver exactly once"},
		{"", "source.poll.lease=1s", "source.poll.lease"},
		{"after_publish: {action: none}", "", "use mark or delete"},
		{"after_publish: {action: delete, retention: 1d}", "", "cannot delay a delete in poll mode"},
		{"poll: {time_zone: Mars}", "", "is not a time zone"},
		{"}, {table: a.b, poll: {order_by: seq}", "", "differs from that of another rule"},
	} {
		if _, err := loadPolling(t, c.rule, strings.Fields(c.sets)...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("want %q, got %v", c.want, err)
		}
	}
}
