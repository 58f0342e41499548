package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// CrashOptions configure [Crash]. MySQL and Kafka are required.
type CrashOptions struct {
	MySQL *sandbox.MySQL
	Kafka *sandbox.Kafka
	Build Build
	Kills int
	Seed  uint64
	Load  Load
	// Servers kills MySQL and the Kafka broker at random moments as well, and starts them again; they have to be the
	// campaign's own.
	Servers bool
	// ExactlyOnce runs the relay with kafka.delivery: exactly-once, reads what is committed and demands that no row
	// comes twice.
	ExactlyOnce bool
	// Pauses is how many of the relays are frozen for longer than the transaction time-out, go on, and are killed
	// later. Only with ExactlyOnce; the cluster has to be [ExactlyOnceKafka].
	Pauses int
	// Distance is the round trip between the relay and every broker. Unless it is zero, the brokers need proxies.
	Distance time.Duration
	// Progress gets a line now and then.
	Progress Progress
}

// crashTimeout is the transaction time-out of a campaign with pauses: the shortest that the configuration takes.
const crashTimeout = time.Second

// ExactlyOnceKafka is a broker that looks for transactions that ran into their time-out all the time; by default it
// does so every 10 s.
var ExactlyOnceKafka = sandbox.KafkaOptions{
	Properties: map[string]string{"transaction.abort.timed.out.transaction.cleanup.interval.ms": "100"},
}

// Crash kills the relay with SIGKILL at random moments under load, starts it again at once each time, and judges the
// whole. The same seed gives the same moments, as far as time can be had twice.
func Crash(ctx context.Context, o CrashOptions) (*Outcome, error) {
	if err := setDistance(o.Kafka, o.Distance); err != nil {
		return nil, err
	}

	site := SiteOptions{MySQL: o.MySQL, Kafka: o.Kafka, Label: "crash", ExactlyOnce: o.ExactlyOnce}
	if o.Pauses > 0 {
		site.TransactionTimeout = crashTimeout
	}
	r := &crashRun{o: o}
	out := new(Outcome)
	return out, r.run(ctx, out, scenario{
		site: site, build: o.Build, seed: o.Seed, load: &o.Load,
		disturb: r.disturb, drain: r.drain, verify: r.verify,
	})
}

type crashRun struct {
	runner
	o                  CrashOptions
	kills, serverKills int
}

func (r *crashRun) disturb(ctx context.Context) error {
	killing, stop := context.WithCancel(ctx)
	servers := make(chan error, 1)
	go func() { servers <- serverCrashes(killing, r.o, &r.serverKills) }() // stopped by stop
	err := crashes(ctx, r.site, r.o, r.load)
	r.kills += r.o.Kills
	stop()
	return errors.Join(err, <-servers)
}

func crashes(ctx context.Context, s *Site, o CrashOptions, load *Running) error {
	random := rand.New(rand.NewPCG(o.Seed, 0))
	for kill := 1; kill <= o.Kills; kill++ {
		r, err := s.Start(ctx, RelayOptions{Build: o.Build})
		if err != nil {
			return err
		}
		if kill%5 == 0 && !o.Servers { // on a busy machine, all lifetimes can end during the start
			published := func(st status.Status) bool { return !st.LastAckedAt.IsZero() }
			if err := r.WaitStatus(ctx, "it has published", published); err != nil {
				return fmt.Errorf("relay %d: %w", kill, err)
			}
		}
		if err := live(ctx, r, lifetime(random)); err != nil {
			return fmt.Errorf("relay %d: %w", kill, err)
		}
		if kill*o.Pauses/o.Kills > (kill-1)*o.Pauses/o.Kills {
			r.Freeze()
			err := live(ctx, r, crashTimeout+time.Duration(200+random.IntN(1500))*time.Millisecond)
			r.Thaw()
			if err = errors.Join(err, live(ctx, r, lifetime(random))); err != nil {
				return fmt.Errorf("relay %d, which was frozen: %w", kill, err)
			}
		}
		r.Kill()
		if kill%20 == 0 {
			o.Progress.printf("%d kills, %d transactions at %.0f per second",
				kill, load.Stats().Transactions, load.Stats().PerSecond())
		}
	}
	return nil
}

// live lets a relay run for a while. An error says that it ended.
func live(ctx context.Context, r *Relay, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-r.Exited():
		return fmt.Errorf("it ended by itself with code %d", r.ExitCode())
	case <-ctx.Done():
		return ctx.Err()
	}
}

// serverCrashes kills MySQL and the broker in turn until ctx ends. Both run when it returns.
func serverCrashes(ctx context.Context, o CrashOptions, kills *int) error {
	random := rand.New(rand.NewPCG(o.Seed, 2))
	for o.Servers && pause(ctx, time.Second+time.Duration(random.IntN(4000))*time.Millisecond) == nil {
		kill, start := o.MySQL.Kill, o.MySQL.Start
		if random.IntN(2) == 0 {
			kill, start = o.Kafka.Broker(1).Kill, o.Kafka.Broker(1).Start
		}
		if err := kill(); err != nil {
			return err
		}
		*kills++
		if err := start(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// lifetime is a third of the time so short that the relay is still starting, else up to 2 s.
func lifetime(random *rand.Rand) time.Duration {
	if random.IntN(3) == 0 {
		return time.Duration(random.IntN(300)) * time.Millisecond
	}
	return 300*time.Millisecond + time.Duration(random.IntN(1700))*time.Millisecond
}

// drain lets a last relay catch up.
func (r *crashRun) drain(ctx context.Context) error {
	if err := r.site.Insert(ctx, Row{Kind: "order", Key: "the-end"}); err != nil {
		return err
	}
	// Read before the relay starts: a checkpoint in MySQL cannot contain the transaction that saves it.
	executed, err := r.site.Executed(ctx)
	if err != nil {
		return err
	}
	if err := r.startRelay(ctx); err != nil {
		return err
	}
	return r.relay.WaitCheckpoint(ctx, executed)
}

func (r *crashRun) verify(ctx context.Context) error {
	r.out.figure("kills of the relay (SIGKILL)", "%d", r.kills)
	r.out.figure("pauses beyond the transaction time-out", "%d", r.o.Pauses)
	r.out.figure("sessions that lost their transaction", "%d", r.countLogged(startedOver))
	r.out.figure("kills of MySQL and Kafka", "%d", r.serverKills)
	if err := r.compare(ctx, comparison{rules: relaytest.Options{Restarts: r.replays(r.kills)}}); err != nil {
		return err
	}
	r.out.figure("duplicates per kill", "%.1f", float64(r.out.Report.Duplicates)/float64(max(1, r.kills)))
	if r.site.o.ExactlyOnce && r.out.Report.Duplicates > 0 {
		lines, err := r.site.twice(ctx)
		r.out.failf("received twice:\n%s", strings.Join(lines, "\n"))
		return err
	}
	return nil
}

// twice tells where the rows are that were received more than once, for the search for the cause.
func (s *Site) twice(ctx context.Context) (lines []string, err error) {
	seen := map[string]string{}
	err = s.Consume(ctx, func(m relaytest.Message) error {
		id := headerOf(m, "id")
		position := headerOf(m, "outbox-relay-position")
		at := fmt.Sprintf("%s[%d]@%d by producer %d, position %s", m.Topic, m.Partition, m.Offset, m.Producer, position)
		if before, ok := seen[id]; ok && len(lines) < 20 {
			lines = append(lines, fmt.Sprintf("id %s: %s; and %s", id, before, at))
		}
		seen[id] = at
		return nil
	})
	return lines, err
}
