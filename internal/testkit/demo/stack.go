package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/testkit/sandbox"
)

const stackConfiguration = `# "make dev" overwrites this file at each start.
name: shop
source: {address: %q, user: outbox_relay, password: playground, start: snapshot}
tables:
  - table: shop.outbox_events
kafka:
  brokers: [%q]
  create_topics: {enabled: true, partitions: 3}
poison: {policy: dead_letter}
checkpoint: {path: %q}
http: {address: %q}
`

const welcome = `
  MySQL        mysql://shop:playground@%[1]s/shop
  Kafka        %[2]s
  Status page  http://%[3]s/
  Relay        cd %[4]s && ./outbox-relay status
  Rules        edit %[4]s/outbox-relay.yaml, then run: kill -HUP %[5]d

Paste this into another terminal, in this directory:

  %[4]s/mysql -e "INSERT INTO outbox_events
    (aggregate_type, aggregate_id, event_type, payload, idempotency_key, headers)
    VALUES ('order', UUID(), 'OrderPlaced', JSON_OBJECT('total', 25), UUID(), JSON_OBJECT('source', 'shop'))"

Records appear below. Ctrl-C stops everything and deletes the data.
`

// runStack runs the local stack until ctx ends or the relay exits. An empty binary means to build the relay.
func runStack(ctx context.Context, s *screen, binary string) (err error) {
	s.width = 0 // the terminal wraps long records
	p, err := stackPorts(os.Getenv)
	if err != nil {
		return err
	}
	tables, err := stackSchema()
	if err != nil {
		return err
	}
	servers, err := startCluster(ctx, s, clusterOptions{relay: binary, schema: tables, ports: p})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, servers.Close()) }()

	// Only one stack can have MySQL's port, so the directory is this one's.
	d := &daemon{
		binary:  servers.relay,
		dir:     filepath.Join("bin", "dev", strconv.Itoa(p.mysql)),
		address: sandbox.Endpoint(loopback(p.http)),
	}
	if err := writeStackFiles(ctx, d, servers); err != nil {
		return err
	}
	relay, err := d.start(ctx)
	if err != nil {
		return err
	}
	defer relay.Kill()
	s.print(fmt.Sprintf(welcome, servers.mysql.Addr(), servers.brokers[0], d.address, d.dir, relay.Pid()))

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return followRecords(ctx, s, servers.brokers) })
	group.Go(func() error { return followWarnings(ctx, s, d.log()) })
	group.Go(func() error {
		if _, err := relay.WaitExit(ctx); err != nil {
			return err
		}
		return relay.Ended()
	})
	return group.Wait()
}

// stackSchema returns the tables and accounts that Compose has, without its sample events.
func stackSchema() (string, error) {
	shop, err := os.ReadFile("deploy/compose/shop.sql")
	if err != nil {
		return "", err
	}
	examples, err := os.ReadFile("examples/schema.sql")
	if err != nil {
		return "", err
	}
	outbox, _, _ := strings.Cut(string(shop), "-- Stands in for an application.")
	// The sandbox's own account would keep a reader from creating the one in the manual's examples.
	return "DROP USER 'relay'@'%';\n" + outbox + string(examples), nil
}

// writeStackFiles writes the relay's configuration, an empty log, and scripts that run the relay and a MySQL client.
// The directory outlives the stack, so that a shell in it still works after a restart.
func writeStackFiles(ctx context.Context, d *daemon, c *cluster) error {
	client, err := sandbox.MySQLClient(ctx, "mysql")
	if err != nil {
		return err
	}
	// A password among the arguments would make the client print a warning.
	client = append([]string{"env", "MYSQL_PWD=playground"}, client...)
	client = append(client, "--host=127.0.0.1", "--port="+strconv.Itoa(c.options.ports.mysql),
		"--user=shop", "--database=shop", "--default-character-set=utf8mb4")

	// Beside MySQL's data, the checkpoint is deleted with the binlog that it describes, even after a kill.
	checkpoint := filepath.Join(filepath.Dir(c.mysql.DataDir()), "outbox-relay.checkpoint")
	text := fmt.Sprintf(stackConfiguration, c.mysql.Addr(), c.brokers[0], checkpoint, d.address)
	if err := os.MkdirAll(d.dir, 0o755); err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(d.config(), []byte(text), 0o600),
		os.WriteFile(d.log(), nil, 0o600),
		sandbox.WriteScript(filepath.Join(d.dir, "mysql"), client),
		sandbox.WriteScript(filepath.Join(d.dir, "outbox-relay"), []string{d.binary}),
	)
}
