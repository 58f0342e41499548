package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/internal/testkit/sandbox"
)

// A relay has one mode, so the polled outbox has a relay of its own.
const (
	binlogConfig = `name: orders
source: {address: %q, user: relay, password: relay, start: %q}
tables:
  - table: shop_order.outbox_events
  - table: shop_inventory.outbox_events
  - table: shop_payment.outbox_events
    after_publish: {action: mark, retention: 7d}
`
	pollConfig = `name: shipping
source: {address: %q, user: relay, password: relay, mode: poll, poll: {interval: 50ms}}
tables:
  - table: shop_shipping.outbox_events
`
	sharedConfig = `kafka: {brokers: [%q]}
checkpoint: {path: %q}
http: {address: %q}
tracing: {endpoint: %q}
`
)

var relayRoles = []shop.Role{relay, poller}

func isRelay(role shop.Role) bool { return slices.Contains(relayRoles, role) }

// reservation keeps a relay's port from other sandboxes, also while the relay is stopped.
type reservation struct {
	address string
	release func()
}

func (r reservation) Close() error {
	r.release()
	return nil
}

// buildRelay also puts the program into Dir, under the name that the commands on the status pages use.
func (s *System) buildRelay(ctx context.Context) error {
	binary, err := sandbox.Relay(ctx, sandbox.Build{Failpoints: true})
	if err != nil {
		return err
	}
	s.relayBinary = filepath.Join(s.Dir, "outbox-relay")
	return os.Symlink(binary, s.relayBinary)
}

func (s *System) configPath(role shop.Role) string { return filepath.Join(s.Dir, string(role)+".yaml") }

func (s *System) configureRelays(ctx context.Context) error {
	err := s.mysql.Exec(ctx, claimsTable, claimsTrigger,
		"GRANT UPDATE, DELETE ON "+markedOutbox+" TO relay", "GRANT UPDATE ON "+polledOutbox+" TO relay")
	if err != nil {
		return err
	}
	var executed string
	if err := s.db.QueryRowContext(ctx, "SELECT @@gtid_executed").Scan(&executed); err != nil {
		return err
	}
	return errors.Join(
		s.writeConfig(relay, fmt.Sprintf(binlogConfig, s.mysql.Addr(), executed)),
		s.writeConfig(poller, fmt.Sprintf(pollConfig, s.mysql.Addr())))
}

// writeConfig gives the relay a fixed port. An open status page then survives a restart of the relay, and commands such
// as `outbox-relay fix` can find the relay through its configuration.
func (s *System) writeConfig(role shop.Role, config string) error {
	address, release, err := sandbox.ReservePort()
	if err != nil {
		return err
	}
	s.relayPorts[role] = reservation{address, release}
	s.own(s.relayPorts[role])

	checkpoint := filepath.Join(s.Dir, string(role)+".checkpoint")
	config += fmt.Sprintf(sharedConfig, s.kafka.Addrs()[0], checkpoint, address, s.collector.server.URL)
	return os.WriteFile(s.configPath(role), []byte(config), 0o600)
}

// RelayPage returns the URL of a relay's status page, and whether that relay is running.
func (s *System) RelayPage(role shop.Role) (url string, running bool) {
	return "http://" + s.relayPorts[role].address + "/", isRelay(role) && s.process(role).running()
}
