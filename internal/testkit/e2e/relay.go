package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/checkpoint/mysqlstore"
	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

// Build selects a relay binary.
type Build = sandbox.Build

// RelayOptions say how to start a relay. The zero value is a plain `run` of the binary that users run.
type RelayOptions struct {
	// OnlyOrders leaves shipments_outbox unwatched.
	OnlyOrders bool
	// OrdersTopic, if not empty, gives orders_outbox one rule, whose topic is this after the name of the site.
	OrdersTopic string
	Build       Build
	// Binary, if not empty, is run instead of Build.
	Binary string
	// Failpoint is the moment at which a build with failpoints kills itself: "acked:1,before-save:1".
	Failpoint string
	// Args are added to the command line behind run.
	Args []string
	// RuleConfig is added to each of the site's three rules, such as ", snapshot: {chunk: 10}".
	RuleConfig string
	// Checkpoint is the path of another checkpoint file than the site's.
	Checkpoint string
	// Source and Brokers are how this relay reaches the servers; empty means the site's way.
	Source  string
	Brokers []string
	// Config, if not empty, replaces the whole configuration.
	Config string
}

// Relay is a relay process. Its methods may be called from several goroutines.
type Relay struct {
	*sandbox.Daemon
	config     string // path
	checkpoint string
	name       string
	user       string   // in MySQL
	source     string   // of a checkpoint in MySQL
	brokers    []string // of a checkpoint in Kafka
}

// Start starts a relay of the site and waits for nothing: it may end at once.
func (s *Site) Start(ctx context.Context, o RelayOptions) (*Relay, error) {
	if o.Checkpoint == "" {
		o.Checkpoint = s.CheckpointPath()
	}
	binary, err := sandbox.Relay(ctx, o.Build)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	number := len(s.relays) + 1
	r := &Relay{checkpoint: o.Checkpoint, name: s.Name, user: s.Database()}
	if s.o.ExactlyOnce || s.o.KafkaStore {
		r.brokers = s.o.Kafka.Addrs()
	}
	if s.o.MySQLStore {
		r.source = s.o.MySQL.Addr()
	}
	path := filepath.Join(s.Dir, fmt.Sprintf("relay-%d", number))
	if err := r.start(cmp.Or(o.Binary, binary), path, s.config(o), o); err != nil {
		return nil, err
	}
	s.relays = append(s.relays, r)
	return r, nil
}

// start starts the process with a configuration. Its files are path with .yaml and .log at the end.
func (r *Relay) start(binary, path, config string, o RelayOptions) error {
	if err := os.WriteFile(path+".yaml", []byte(config), 0o600); err != nil {
		return err
	}
	r.config = path + ".yaml"
	log := path + ".log"
	var heading []byte
	if len(o.Args) > 0 {
		heading = fmt.Appendln(nil, "started with", strings.Join(o.Args, " "))
	}
	if err := os.WriteFile(log, heading, 0o600); err != nil {
		return err
	}
	cmd := exec.Command(binary, append([]string{"run", "--config", r.config}, o.Args...)...)
	cmd.Env = cleanEnv()
	if o.Failpoint != "" {
		cmd.Env = append(cmd.Env, "OUTBOX_RELAY_FAILPOINT="+o.Failpoint)
	}
	var err error
	r.Daemon, err = sandbox.StartDaemon(cmd, log)
	return err
}

// allow makes the relay's account in MySQL with what the relay itself says that it needs.
func (s *Site) allow(ctx context.Context) error {
	binary, err := sandbox.Relay(ctx, Build{})
	if err != nil {
		return err
	}
	config := filepath.Join(s.Dir, "grants.yaml")
	if err := os.WriteFile(config, []byte(s.config(RelayOptions{Checkpoint: s.CheckpointPath()})), 0o600); err != nil {
		return err
	}
	statements, err := exec.CommandContext(ctx, binary, "config", "grants", "--mysql", "--config", config).Output()
	if err != nil {
		return fmt.Errorf("asking for the rights of the relay: %w", err)
	}
	for line := range strings.Lines(strings.ReplaceAll(string(statements), "<password>", "relay")) {
		if strings.HasPrefix(line, "--") {
			continue
		}
		err := s.o.MySQL.Exec(ctx, strings.TrimSuffix(line, ";\n"))
		var my *mysql.MySQLError
		if errors.As(err, &my) && my.Number == 1146 { // a table that the test makes later, with what rights that needs
			continue
		}
		if err != nil {
			return fmt.Errorf("giving the relay its rights: %w", err)
		}
	}
	return nil
}

func (s *Site) config(o RelayOptions) string {
	if o.Config != "" {
		return o.Config
	}
	if o.Source == "" {
		o.Source = s.o.Source
	}
	if len(o.Brokers) == 0 {
		o.Brokers = s.o.Kafka.Addrs()
	}
	var b strings.Builder
	addresses := s.o.Sources
	if len(addresses) == 0 {
		addresses = []string{o.Source}
	}
	fmt.Fprintf(&b, "name: %s\n", s.Name)
	fmt.Fprintf(&b, "source: {address: [\"%s\"], user: %s, password: relay, start: %q, heartbeat: 1s%s}\ntables:\n",
		strings.Join(addresses, `", "`), s.Database(), s.First, s.o.SourceConfig)
	database := s.Database()
	rule := func(table, topic, more string) {
		fmt.Fprintf(&b, "  - {table: %s.%s, preset: outbox, topic: %q%s%s}\n",
			database, table, s.Name+"."+topic, more, o.RuleConfig)
	}
	if o.OrdersTopic == "" {
		rule("orders_outbox", "order", ", when: {aggregate_type: [order]}")
	}
	rule("orders_outbox", cmp.Or(o.OrdersTopic, "{aggregate_type}"), "")
	if !o.OnlyOrders {
		rule("shipments_outbox", "shipment", "")
	}
	b.WriteString(strings.ReplaceAll(s.o.Rules, "<database>", database))
	fmt.Fprintf(&b, "kafka: {brokers: [%s]", `"`+strings.Join(o.Brokers, `", "`)+`"`)
	b.WriteString(s.o.KafkaConfig)
	if s.o.ExactlyOnce {
		b.WriteString(", delivery: exactly-once")
		if s.o.TransactionTimeout > 0 {
			fmt.Fprintf(&b, ", transaction_timeout: %s", s.o.TransactionTimeout)
		}
	}
	fmt.Fprintf(&b, "}\ncheckpoint: {path: %q", o.Checkpoint)
	switch {
	case s.o.ExactlyOnce, s.o.KafkaStore:
		b.WriteString(", store: kafka")
	case s.o.MySQLStore:
		b.WriteString(", store: mysql")
	}
	if s.o.SaveInterval > 0 {
		fmt.Fprintf(&b, ", interval: %s", s.o.SaveInterval)
	}
	fmt.Fprintf(&b, "}\nhttp: {address: \"127.0.0.1:0\"}\n%s\n", auditOnlyIfNamed(s.o.Config))
	return b.String()
}

// auditOnlyIfNamed turns the audit off in top-level YAML that has no audit section. Most tests of a site count the
// relay's connections or statements, wait for deletes, or lose rows on purpose to test another detector. A second
// reader would change what they observe. "audit: {}" selects the relay's default.
func auditOnlyIfNamed(config string) string {
	if strings.Contains("\n"+config, "\naudit:") {
		return config
	}
	return config + "\naudit: {enabled: false}"
}

// Stop asks the process to end by SIGTERM and waits for it. When ctx ends first the process is killed.
func (r *Relay) Stop(ctx context.Context) (code int, took time.Duration, err error) {
	begin := time.Now()
	err = r.Process.Stop(ctx)
	return r.ExitCode(), time.Since(begin), err
}

// stopTime bounds an orderly stop, whose own limits are far below.
const stopTime = 2 * time.Minute

// stopInTime is StopCleanly within stopTime.
func (r *Relay) stopInTime(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTime)
	defer cancel()
	return r.StopCleanly(ctx)
}

// HTTPAddr returns the host:port of the relay's HTTP server, or sandbox.ErrNoEndpoint.
func (r *Relay) HTTPAddr() (string, error) {
	address := r.Endpoint()
	if address == "" {
		return "", sandbox.ErrNoEndpoint
	}
	return string(address), nil
}

// Status asks the relay for its status.
func (r *Relay) Status(ctx context.Context) (status.Status, error) {
	var st status.Status
	err := r.Endpoint().Status(ctx, &st)
	return st, err
}

// Overview asks a relay with several sources for its status.
func (r *Relay) Overview(ctx context.Context) (v status.Overview, err error) {
	err = r.Endpoint().Status(ctx, &v)
	return v, err
}

// WaitOverview polls the status of a relay with several sources until ok. It fails when the relay ends.
func (r *Relay) WaitOverview(ctx context.Context, what string, ok func(status.Overview) bool) error {
	_, err := r.AwaitStatus(ctx, what, ok)
	return err
}

// Control posts to a path as outbox-relay pause and resume do, and gives the answer.
func (r *Relay) Control(ctx context.Context, path string) (code int, text string, err error) {
	code, body, err := r.Endpoint().Do(ctx, http.MethodPost, path, http.Header{httpd.ControlHeader: {"1"}})
	return code, strings.TrimSpace(string(body)), err
}

// WaitStatus polls the status, which has no event to wait on, until ok. It fails when the relay ends.
func (r *Relay) WaitStatus(ctx context.Context, what string, ok func(status.Status) bool) error {
	_, err := r.AwaitStatus(ctx, what, ok)
	return err
}

// WaitCheckpoint waits until the stored checkpoint contains the set. It reads the file, as a restart would. A topic
// takes long to read, so with that store it asks the relay first.
func (r *Relay) WaitCheckpoint(ctx context.Context, set *gtid.Set) error {
	if len(r.brokers) > 0 {
		err := r.WaitStatus(ctx, "the checkpoint contains "+set.String(), func(s status.Status) bool {
			have, err := gtid.ParseSet(s.Checkpoint.GTIDSet)
			return err == nil && have.ContainsSet(set)
		})
		if err != nil {
			return err
		}
	}
	var last *gtid.Set
	err := sandbox.Poll(ctx, func() (bool, error) {
		if !r.Running() {
			return false, fmt.Errorf("the relay ended with code %d", r.ExitCode())
		}
		c, err := r.Checkpoint()
		if err != nil {
			if errors.Is(err, checkpoint.ErrNotFound) {
				return false, nil
			}
			return false, err
		}
		last = c.GTIDSet
		return last.ContainsSet(set), nil
	})
	if err != nil {
		return fmt.Errorf("waiting for the checkpoint to contain %s: %w; it has %s", set, err, last)
	}
	return nil
}

// Checkpoint reads the relay's checkpoint as a restart would.
func (r *Relay) Checkpoint() (*checkpoint.Checkpoint, error) {
	if len(r.brokers) > 0 {
		o := kafkastore.Options{
			Name: r.name, Topic: "outbox-relay." + r.name + ".checkpoint", Brokers: r.brokers, Timeout: 5 * time.Second,
		}
		return kafkastore.Read(context.Background(), o)
	}
	if r.source == "" {
		return filestore.Read(r.checkpoint, r.name)
	}
	s, err := mysqlstore.Open(mysqlstore.Options{
		Name: r.name, Schema: "outbox_relay", Table: "checkpoints", Addresses: []string{r.source}, User: r.user,
		Program: "e2e", Password: func(context.Context) (string, error) { return "relay", nil },
	})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return s.Load(context.Background())
}
