package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/testkit/sandbox"
)

var environment = []string{"MYSQL_PASSWORD=" + account}

// The benchmark writes its own configuration, which could drift away from the one that users are told to run.
func TestTheMeasuredConfigurationIsTheOneThatInitPrints(t *testing.T) {
	t.Parallel()
	sandbox.NeedServers(t)
	s, err := startServers(t.Context(), nil)
	sandbox.Require(t, err)
	t.Cleanup(func() { sandbox.Require(t, s.Close()) })
	sandbox.Require(t, s.backlog(t.Context(), workload{PerTx: 1}, nil))
	s.Brokers, s.TLSBroker = []string{"127.0.0.1:1"}, "127.0.0.1:1" // nothing connects to Kafka

	load := func(file string, sets ...string) *config.Config {
		cfg, err := config.Load(config.Options{File: file, Sets: sets, Env: environment})
		sandbox.Require(t, err)
		return cfg
	}
	file, err := writeConfig(s, t.TempDir(), "outbox.event.", outboxName(0))
	sandbox.Require(t, err)
	measured := load(file, withAudit(partSets(s, production.Retention, setupParts...))...)
	printed := load(initForProduction(t, s))

	if got := load(file, partSets(s, 0, "tls")...).Kafka.Compression; got != printed.Kafka.Compression {
		t.Errorf("publishing only compresses with %s, and init with %s", got, printed.Kafka.Compression)
	}

	// These settings describe the benchmark's own servers and files.
	printed.HTTP.Address, printed.Checkpoint.Path = measured.HTTP.Address, measured.Checkpoint.Path
	printed.Source.Password, printed.Source.Start = measured.Source.Password, measured.Source.Start
	printed.Source.TLS, printed.Kafka.TLS = measured.Source.TLS, measured.Kafka.TLS
	// A run must not wait for an operator, nor a whole minute for the audit.
	printed.OnHalt, printed.Audit.Delay = measured.OnHalt, shortDelay
	// The benchmark writes out what the preset does, so that an earlier release publishes the same records.
	if rule := &printed.Tables[0]; rule.Topic == "" && len(rule.Headers) == 0 {
		rule.Topic, rule.Headers = "outbox.event.{aggregate_type|topic}", []config.Header{{Name: "*", Value: "{headers}"}}
	}

	if got, want := config.Print(measured), config.Print(printed); string(got) != string(want) {
		t.Errorf("the benchmark measures\n%s\nand init prints\n%s", got, want)
	}
}

// initForProduction returns the path of a file with what "init --production" prints for the benchmark's table.
func initForProduction(t *testing.T, s *servers) string {
	program, err := sandbox.Relay(t.Context(), sandbox.Build{})
	sandbox.Require(t, err)

	var stderr strings.Builder
	cmd := exec.Command(program, "init", outboxOfBench, "--production", "--brokers", s.TLSBroker,
		"--mysql", "mysql://"+account+"@"+s.MySQL, "--set", "name=bench")
	cmd.Env, cmd.Stderr = environment, &stderr
	text, err := cmd.Output()
	if err != nil {
		t.Fatalf("init: %v\n%s", err, &stderr)
	}

	file := filepath.Join(t.TempDir(), "printed.yaml")
	sandbox.Require(t, os.WriteFile(file, text, 0o600))
	return file
}
