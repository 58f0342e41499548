// Package lab runs the shop on real MySQL, Kafka and the relay, breaks it, and checks what is left. The tests and the
// page run the same scenarios.
package lab

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sync/errgroup"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/internal/testkit/sandbox"
)

const partitions = 8

// System is the servers and the processes. It performs one Run at a time; Running and URL are always safe to call.
type System struct {
	// Dir holds the processes' logs, the relays' configurations and the program outbox-relay, until Close.
	Dir string
	// ShopBinary is the program of the next run's services. It starts as this executable.
	ShopBinary string
	// Backlog is the number of events in the backlog scenario. It starts as 100,000.
	Backlog int

	mysql        *sandbox.MySQL
	kafka        *sandbox.Kafka
	db           *sql.DB
	client       *http.Client
	collector    *collector
	relayBinary  string
	relayPorts   map[shop.Role]reservation
	proxies      map[shop.Role]*sandbox.Proxy // give each service an address that survives restarts
	releases     map[shop.Role]shop.Release   // what each service starts with
	secondBinary string                       // if set, the program of the second instances
	closers      []io.Closer
	latest       *Run

	brokerStarting atomic.Bool

	mu        sync.Mutex
	processes map[shop.Role]*process
}

// Start builds the relay and starts everything. The working directory must be inside the repository. The caller must
// Close the system.
func Start(ctx context.Context, progress func(string)) (_ *System, err error) {
	s := &System{
		Backlog: 100_000, proxies: map[shop.Role]*sandbox.Proxy{}, processes: map[shop.Role]*process{},
		releases: map[shop.Role]shop.Release{}, relayPorts: map[shop.Role]reservation{},
		// On a reused connection, net/http would silently repeat a request that has an Idempotency-Key.
		client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience},
	}
	if s.ShopBinary, err = os.Executable(); err != nil {
		return nil, err
	}
	if s.Dir, err = os.MkdirTemp("", "outbox-relay-orders-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	s.collector = startCollector()
	s.own(s.collector)
	group, starting := errgroup.WithContext(ctx)
	group.Go(func() error { return s.buildRelay(starting) })
	group.Go(func() error { return s.startMySQL(starting, progress) })
	group.Go(func() error { return s.startKafka(starting, progress) })
	if err := group.Wait(); err != nil {
		return nil, err
	}
	for _, role := range slices.Concat(shopRoles, guestRoles) {
		if s.proxies[role], err = sandbox.NewProxy(""); err != nil {
			return nil, err
		}
		s.own(s.proxies[role])
	}
	if err := s.configureRelays(ctx); err != nil {
		return nil, err
	}
	if _, err := s.NewRun(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// Close ends all processes and deletes their data.
func (s *System) Close() error {
	for _, role := range slices.Concat(childRoles, guestRoles) {
		s.process(role).end(syscall.SIGKILL)
	}
	err := os.RemoveAll(s.Dir)
	for _, closer := range slices.Backward(s.closers) {
		err = errors.Join(err, closer.Close())
	}
	return err
}

func (s *System) own(closer io.Closer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closers = append(s.closers, closer)
}

// URL returns the base URL of one of the shop's processes.
func (s *System) URL(role shop.Role) string { return "http://" + s.proxies[role].Addr() }

// Servers returns the addresses of MySQL and Kafka.
func (s *System) Servers() (mysql, kafka string) { return s.mysql.Addr(), s.kafka.Addrs()[0] }

func (s *System) startMySQL(ctx context.Context, progress func(string)) (err error) {
	if s.mysql, err = sandbox.StartMySQL(ctx, sandbox.MySQLOptions{Progress: progress}); err != nil {
		return err
	}
	s.own(s.mysql)
	for _, role := range append([]shop.Role{shop.Reports}, shopRoles...) {
		if err := s.mysql.Exec(ctx, "CREATE DATABASE "+role.Database()); err != nil {
			return err
		}
		db, err := s.mysql.Open(role.Database())
		if err != nil {
			return err
		}
		if err := errors.Join(shop.CreateTables(ctx, db, role), db.Close()); err != nil {
			return err
		}
	}
	if s.db, err = s.mysql.Open(shop.Orders.Database()); err != nil {
		return err
	}
	s.own(s.db)
	return nil
}

func (s *System) startKafka(ctx context.Context, progress func(string)) (err error) {
	if s.kafka, err = sandbox.StartKafka(ctx, sandbox.KafkaOptions{Progress: progress}); err != nil {
		return err
	}
	s.own(s.kafka)
	for _, role := range shop.Services {
		if err := s.kafka.CreateTopic(ctx, role.Topic(), partitions, 1, nil); err != nil {
			return err
		}
	}
	return s.kafka.CreateTopic(ctx, shop.RetryTopic, partitions, 1, nil)
}

// heal starts whatever is down, faulty or of another release or binary, and stops the guests.
func (s *System) heal(ctx context.Context) error {
	if !s.brokerRunning() {
		if err := s.start(ctx, broker, ""); err != nil {
			return err
		}
	}
	s.removeGuests()
	clear(s.releases)
	s.secondBinary = ""
	for _, role := range childRoles {
		p := s.process(role)
		if !p.running() || p.fault != "" || p.release != plain || !isRelay(role) && p.Cmd.Path != s.ShopBinary {
			if err := s.start(ctx, role, ""); err != nil {
				return err
			}
		}
	}
	return nil
}
