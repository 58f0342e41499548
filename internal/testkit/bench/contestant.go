package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// contestant is a program that drains a backlog into a topic, or does a part of that.
type contestant struct {
	name     string
	debezium bool // it needs a stored start and does not end by itself
	limit    bool // it is no relay but does a part of the work alone
	silent   bool // it publishes nothing and prints how many seconds it took
	// start starts one run; topic is the prefix that the aggregate type follows.
	start func(ctx context.Context, s *servers, topic string) (*child, error)
	// prepare, if not nil, is called for each run before the backlog is written.
	prepare func(ctx context.Context, s *servers, topic string) error
	// finish, if not nil, waits for the work that follows the last record, and stops the process.
	finish func(ctx context.Context, c *child, rows int64) error
}

func (c contestant) named(name string) contestant {
	c.name = name
	return c
}

// theBaseline runs this program itself as the simple relay.
func theBaseline(self, compression string) contestant {
	return contestant{name: "baseline", start: func(ctx context.Context, s *servers, topic string) (*child, error) {
		return startChild(ctx, "baseline", s.Pids, nil, nil, self, "baseline", "-mysql", s.MySQL, "-start", s.Start, "-brokers", strings.Join(s.Brokers, ","),
			"-topic", topic, "-rows", fmt.Sprint(s.Workload.Rows), "-compression", compression)
	}}
}

// theRelay runs the real program until it has caught up, from the position before the backlog.
func theRelay(program, profileDir string, sets []string, env ...string) contestant {
	return plainRelay(program, profileDir, []string{"--until-caught-up"}, sets, env)
}

// theFollowingRelay is theRelay, but keeps reading the binlog until it is stopped.
func theFollowingRelay(program string) contestant { return plainRelay(program, "", nil, nil, nil) }

func plainRelay(program, profileDir string, flags, sets, env []string) contestant {
	return contestant{name: "relay", start: func(ctx context.Context, s *servers, topic string) (*child, error) {
		dir := filepath.Join(s.dir, topic)
		if err := os.Mkdir(dir, 0o755); err != nil {
			return nil, err
		}
		config, err := writeConfig(s, dir, topic, s.Workload.tables())
		if err != nil {
			return nil, err
		}
		args := append([]string{"run", "--no-standby", "--config", config}, flags...)
		for _, set := range sets {
			args = append(args, "--set", set)
		}
		return startChild(ctx, "relay", s.Pids, append(profileEnv(profileDir, topic), env...), nil, program, args...)
	}}
}

// profileEnv returns the environment in which a relay writes the profile of a run to dir. dir may be empty.
func profileEnv(dir, topic string) []string {
	path := os.DevNull
	if dir != "" {
		path = filepath.Join(dir, strings.TrimSuffix(topic, ".")+".pprof")
	}
	return []string{profileVariable + "=" + path}
}

// writeConfig writes a configuration with the rule and the compression that init chooses.
func writeConfig(s *servers, dir, topic, table string) (string, error) {
	port, err := freePort()
	if err != nil {
		return "", err
	}
	source := fmt.Sprintf("{address: %s, start: %q, %s}", s.MySQL, s.Start, asTheBaseline)
	if len(s.peers) > 0 {
		source = "{" + asTheBaseline + "}\nsources:"
		for i, one := range append([]*servers{s}, s.peers...) {
			source += fmt.Sprintf("\n  - {name: s%d, address: %s, start: %q}", i, one.MySQL, one.Start)
		}
	}
	text := fmt.Sprintf(`name: bench
source: %s
tables:
  - table: %s.%s
    topic: "%s{aggregate_type|topic}"
    headers: [{name: "*", value: "{headers}"}]
kafka:
  brokers: [%s]
  compression: none
checkpoint: {path: %s}
http: {address: "127.0.0.1:%d"}
on_halt: exit
audit: {enabled: false} # publishing only; the contestants with the audit turn it on
`, source, database, table, topic, strings.Join(s.Brokers, ", "), filepath.Join(dir, "checkpoint"), port)
	path := filepath.Join(dir, "outbox-relay.yaml")
	return path, os.WriteFile(path, []byte(text), 0o600)
}

// asTheBaseline is how the relay reaches MySQL: with the sandbox's account and without TLS.
const asTheBaseline = "user: " + account + ", password: " + account + ", tls: {mode: disabled}"

// freePort gives a port that was free a moment ago.
func freePort() (int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}
