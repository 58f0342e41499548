package setup

import (
	"strings"
	"testing"

	"outbox-relay/config"
)

// These names locate the checkpoint and the lease of a stdout run.
func TestPinnedStdoutNames(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"orders":                "orders+stdout",
		strings.Repeat("a", 41): "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa+stdout",
		strings.Repeat("a", 42): "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaae2146a55+stdout",
	} {
		if got := ForStdout(&config.Config{Name: name}).Name; got != want {
			t.Errorf("the name for %s is %s, want %s", name, got, want)
		}
	}

	var cfg config.Config
	cfg.Checkpoint.Path, cfg.Checkpoint.Topic = "file", "topic"
	if got := ForStdout(&cfg).Checkpoint; got.Path != "file.stdout" || got.Topic != "topic.stdout" {
		t.Errorf("the checkpoint is in the file %s or the topic %s", got.Path, got.Topic)
	}
}

func TestPinnedOrigin(t *testing.T) {
	t.Parallel()
	for start, want := range map[string]string{
		"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5:7": "8b374bc452fd7801",
		"3E11FA47-71CA-11E1-9E33-C80AA9429562:7:1-5": "8b374bc452fd7801",
		"0-1-100":           "b5702f61c8da8e9a",
		"binlog.000007:236": "f59cd9fc3a85d5f3",
		"latest":            "",
	} {
		var cfg config.Config
		cfg.Source.Start = start
		if got := OriginOf(&cfg); got != want {
			t.Errorf("the origin of %s is %q, want %q", start, got, want)
		}
	}
}
