package lab

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"outbox-relay/examples/orders/internal/loopback"
	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/internal/testkit/sandbox"
)

// ServiceVariable holds a shop.Config in JSON. A binary that is started with it must call shop.Run, with the listener
// that it inherits as file descriptor 3.
const ServiceVariable = "ORDERS_SERVICE"

// The parts of the system that are not the shop's own.
const (
	relay    shop.Role = "relay"
	poller   shop.Role = "poller" // the relay in poll mode
	broker   shop.Role = "kafka"
	database shop.Role = "mysql"
)

const secondSuffix = "-2"

// second names the additional instance of a service.
func second(service shop.Role) shop.Role { return service + secondSuffix }

var secondShipping = second(shop.Shipping)

// afterAck is the failpoint at which Kafka has a record and the relay's checkpoint does not.
const afterAck shop.Fault = "acked:1"

var (
	shopRoles   = append([]shop.Role{shop.Provider}, shop.Services...)
	childRoles  = append([]shop.Role{relay, poller}, shopRoles...)
	secondRoles = []shop.Role{second(shop.Orders), second(shop.Inventory), second(shop.Payment), secondShipping}
	// guestRoles run only in the scenarios that start them.
	guestRoles = append([]shop.Role{shop.Worker, shop.Reports}, secondRoles...)
)

type process struct {
	*sandbox.Process
	fault    shop.Fault
	release  shop.Release
	released chan struct{} // closed once it has exited and its proxy refuses connections
}

func (p *process) running() bool { return p != nil && p.Running() }

func (p *process) end(signal syscall.Signal) {
	if p != nil {
		p.Signal(signal)
		<-p.released
	}
}

func (s *System) process(role shop.Role) *process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.processes[role]
}

func (s *System) kill(role shop.Role) error {
	switch role {
	case broker:
		return s.kafka.Kill()
	case database:
		return s.mysql.Kill()
	}
	p := s.process(role)
	if !p.running() {
		return fmt.Errorf("%s had already ended; see %s", role, s.logPath(role))
	}
	p.end(syscall.SIGKILL)
	return nil
}

// start starts a role. It replaces a child process that is still running.
func (s *System) start(ctx context.Context, role shop.Role, fault shop.Fault) error {
	switch role {
	case broker:
		s.brokerStarting.Store(true)
		defer s.brokerStarting.Store(false)
		return s.kafka.Start(ctx)
	case database:
		return s.mysql.Start(ctx)
	case relay, poller:
		s.process(role).end(syscall.SIGTERM) // saves the checkpoint, so nothing is published again
		cmd := exec.Command(s.relayBinary, "run", "--config", s.configPath(role))
		cmd.Env = []string{"OUTBOX_RELAY_FAILPOINT=" + string(fault), "OTEL_BSP_SCHEDULE_DELAY=100"}
		return s.spawn(role, fault, cmd)
	}
	s.process(role).end(syscall.SIGKILL)
	if err := s.spawnService(role, fault); err != nil {
		return err
	}
	if _, err := s.request(ctx, http.MethodGet, s.URL(role)+"/healthz", "", nil); err != nil {
		return fmt.Errorf("starting %s: %w", role, err)
	}
	return nil
}

func (s *System) removeGuests() {
	for _, role := range guestRoles {
		s.process(role).end(syscall.SIGTERM)
		s.mu.Lock()
		delete(s.processes, role)
		s.mu.Unlock()
	}
}

func (s *System) serviceConfig(role shop.Role, fault shop.Fault) shop.Config {
	c := shop.Config{
		Role: role, Fault: fault, CollectorURL: s.collector.server.URL,
		DSN: s.mysql.RootDSN(role.Database()), Brokers: s.kafka.Addrs(), ProviderURL: s.URL(shop.Provider),
	}
	switch {
	case slices.Contains(secondRoles, role):
		c = s.serviceConfig(shop.Role(strings.TrimSuffix(string(role), secondSuffix)), fault)
		c.Temporary = true
	case role == shop.Worker:
		c.DSN = s.mysql.RootDSN(shop.Shipping.Database())
	case role == shop.Reports:
		c.Report = s.latest.report()
	}
	c.Release = s.releases[role]
	return c
}

func (s *System) spawnService(role shop.Role, fault shop.Fault) error {
	config, err := json.Marshal(s.serviceConfig(role, fault))
	if err != nil {
		return err
	}
	listener, err := loopback.Listen(0)
	if err != nil {
		return err
	}
	defer listener.Close()
	socket, err := listener.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	s.proxies[role].Retarget(listener.Addr().String())
	s.proxies[role].Refuse(false)
	binary := s.ShopBinary
	if s.secondBinary != "" && slices.Contains(secondRoles, role) {
		binary = s.secondBinary
	}
	cmd := exec.Command(binary)
	cmd.Env, cmd.ExtraFiles = []string{ServiceVariable + "=" + string(config)}, []*os.File{socket}
	return s.spawn(role, fault, cmd)
}

func (s *System) spawn(role shop.Role, fault shop.Fault, cmd *exec.Cmd) error {
	started, err := sandbox.StartProcess(string(role), cmd, s.logPath(role))
	if err != nil {
		return err
	}
	p := &process{Process: started, fault: fault, release: s.releases[role], released: make(chan struct{})}
	go func() {
		<-p.Exited()
		if proxy, ok := s.proxies[role]; ok {
			proxy.Refuse(true) // another program may take the port
		}
		close(p.released)
	}()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processes[role] = p
	return nil
}

// Running reports which processes are up. It has only the guests of the latest run.
func (s *System) Running() map[string]bool {
	running := map[string]bool{string(broker): s.brokerRunning()}
	for _, role := range childRoles {
		running[string(role)] = s.process(role).running()
	}
	for _, role := range guestRoles {
		if p := s.process(role); p != nil {
			running[string(role)] = p.running()
		}
	}
	return running
}

// Faults returns the fault of each running process that has one.
func (s *System) Faults() map[shop.Role]shop.Fault {
	faults := map[shop.Role]shop.Fault{}
	for _, role := range slices.Concat(childRoles, guestRoles) {
		if p := s.process(role); p.running() && p.fault != "" {
			faults[role] = p.fault
		}
	}
	return faults
}

func (s *System) logPath(role shop.Role) string { return filepath.Join(s.Dir, string(role)+".log") }
