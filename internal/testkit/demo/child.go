package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// daemon is what all runs of the relay have in common.
type daemon struct {
	binary  string
	dir     string           // configuration, checkpoint, log
	address sandbox.Endpoint // of its HTTP server
}

// newDaemon writes the configuration into dir.
func newDaemon(s *screen, dir string, c *cluster) (*daemon, error) {
	address, err := freeAddress()
	if err != nil {
		return nil, err
	}
	d := &daemon{binary: c.relay, dir: dir, address: address}
	text := configuration(c, string(d.address), filepath.Join(dir, "demo.checkpoint"))
	s.print("", s.paint(dim, indent(text)), "")
	return d, os.WriteFile(d.config(), []byte(text), 0o600)
}

func (d *daemon) config() string { return filepath.Join(d.dir, "outbox-relay.yaml") }
func (d *daemon) log() string    { return filepath.Join(d.dir, "outbox-relay.log") }

func configuration(c *cluster, http, checkpoint string) string {
	return fmt.Sprintf(`name: demo
source: {address: %q, user: relay, password: relay, start: snapshot}
tables:
  - {table: shop.outbox_events, preset: outbox}
kafka: {brokers: [%q]}
checkpoint: {path: %q}
audit: {delay: 2s}
http: {address: %q}
`, c.mysql.Addr(), strings.Join(c.brokers, `", "`), checkpoint, http)
}

func indent(text string) string {
	return "    " + strings.ReplaceAll(strings.TrimRight(text, "\n"), "\n", "\n    ")
}

// freeAddress gives the relay's usual port on this machine, or another one where that is taken.
func freeAddress() (sandbox.Endpoint, error) {
	for _, address := range []string{"127.0.0.1:9733", "127.0.0.1:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil {
			continue
		}
		defer l.Close()
		return sandbox.Endpoint(l.Addr().String()), nil
	}
	return "", errors.New("no free port on 127.0.0.1")
}

// start starts the relay and waits until /readyz returns 200.
func (d *daemon) start(ctx context.Context) (*sandbox.Daemon, error) {
	relay, err := sandbox.StartDaemon(exec.Command(d.binary, "run", "--config", d.config()), d.log())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := relay.AwaitResponse(ctx, "/readyz"); err != nil {
		relay.Kill()
		return nil, err
	}
	return relay, nil
}

// stopRelay sends SIGTERM to a running relay, which must exit with code 0 within 10 s. It returns how long that took.
func stopRelay(relay *sandbox.Daemon) (time.Duration, error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	err := relay.StopCleanly(ctx)
	return time.Since(begun), err
}

// status is the part of /status that the demo needs or shows, with the names that the relay gives.
type status struct {
	Role       string  `json:"role"`
	Ready      bool    `json:"ready"`
	LagSeconds float64 `json:"lag_seconds"`
	CaughtUp   bool    `json:"caught_up"`
	Sink       struct {
		InFlightRecords int `json:"in_flight_records"`
	} `json:"sink"`
	Checkpoint struct {
		GTIDSet    string    `json:"gtid_set"`
		BinlogFile string    `json:"binlog_file"`
		Position   uint64    `json:"binlog_position"`
		SavedAt    time.Time `json:"saved_at"`
	} `json:"checkpoint"`
	Audit struct {
		Summary string    `json:"summary"`
		Through time.Time `json:"through"`
	} `json:"audit"`
	PossibleLosses []struct {
		Message string `json:"message"`
	} `json:"possible_losses,omitempty"`
}

func (d *daemon) status(ctx context.Context) (status, error) {
	var st status
	if err := d.address.Status(ctx, &st); err != nil {
		return status{}, fmt.Errorf("asking the relay for its status: %w", err)
	}
	return st, nil
}
