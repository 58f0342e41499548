package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"outbox-relay/examples/orders/internal/shop"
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
http: {address: "127.0.0.1:0"}
tracing: {endpoint: %q}
`
)

func isRelay(role shop.Role) bool { return role == relay || role == poller }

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

func (s *System) writeConfig(role shop.Role, config string) error {
	checkpoint := filepath.Join(s.Dir, string(role)+".checkpoint")
	config += fmt.Sprintf(sharedConfig, s.kafka.Addrs()[0], checkpoint, s.collector.server.URL)
	return os.WriteFile(s.configPath(role), []byte(config), 0o600)
}

var relayAddress = regexp.MustCompile(`outbox-relay starts.*?(127\.0\.0\.1:\d+)`)

// RelayPage returns the URL of a running relay's status page, which changes at each start.
func (s *System) RelayPage(role shop.Role) (url string, ok bool) {
	if !isRelay(role) || !s.process(role).running() {
		return "", false
	}
	log, _ := os.ReadFile(s.logPath(role))
	starts := relayAddress.FindAllSubmatch(log, -1)
	if starts == nil {
		return "", false
	}
	return fmt.Sprintf("http://%s/", starts[len(starts)-1][1]), true
}
