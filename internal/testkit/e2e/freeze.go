package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// FreezeOptions configure [Freeze]. Servers, Links and Kafka are required.
type FreezeOptions struct {
	// Servers are frozen, each under a relay of its own.
	Servers []*sandbox.MySQL
	// Links is a server that is not frozen. As many relays as there are Servers read it, each by a link of its own that stalls.
	Links *sandbox.MySQL
	Kafka *sandbox.Kafka
	Build Build
	// Rounds is the number of freezes and stalls in all.
	Rounds int
	// Longest is the longest of them. 0 means 60 s.
	Longest time.Duration
	Seed    uint64
	// Progress gets a line for each round.
	Progress Progress
}

// FreezeResult is the account of a freeze campaign.
type FreezeResult struct {
	Seed             uint64
	Freezes, Stalls  int
	Total            time.Duration // of all of them
	Rows, Received   int
	Lost, OutOfOrder int
	Duplicates       int
	Connects         int
	// Unnoticed counts those that were longer than the patience and were not noticed, Late those that were noticed later.
	Unnoticed, Late int
	Detections      []time.Duration // from the begin of one that was longer than the patience to the end of the connection
	Recoveries      []time.Duration // from its end to a row committed after it, in Kafka
	Errs            []error
}

const (
	// freezePatience is after how long a silent source is left: three heartbeats, which are one second in a Site.
	freezePatience = 3 * time.Second
	// freezeGrace is what the campaign allows on top.
	freezeGrace = time.Second
	// freezeBusy is what a machine that does much else may add.
	freezeBusy = 3 * time.Second
)

// freezeSite is one relay and what is frozen under it.
type freezeSite struct {
	runner
	o            FreezeOptions
	name         string
	freeze, thaw func() error
	lengths      <-chan time.Duration // of the rounds that no site has taken yet
	rounds       []*freezeRound
	connects     int
	ends         []time.Time // of connections
}

// freezeRound is one freeze.
type freezeRound struct {
	begin, end time.Time
	marker     string
	recovered  time.Time
}

// Freeze stops servers and stalls links for a random time between a second and Longest, again and again and several at a time, while relays publish under
// load, and judges every row. What lasts has to be noticed, and everything has to heal.
func Freeze(ctx context.Context, o FreezeOptions) (*FreezeResult, error) {
	if o.Longest == 0 {
		o.Longest = time.Minute
	}
	res := &FreezeResult{Seed: o.Seed}
	lengths := make(chan time.Duration, o.Rounds)
	random := rand.New(rand.NewPCG(o.Seed, 6))
	for range o.Rounds {
		lengths <- within(random, time.Second, o.Longest)
	}
	close(lengths)

	sites := make([]*freezeSite, 2*len(o.Servers))
	group, ctx := errgroup.WithContext(ctx)
	var starting sync.WaitGroup
	starting.Add(len(sites))
	for i := range sites {
		s := &freezeSite{o: o, lengths: lengths}
		sites[i] = s
		group.Go(func() error {
			if err := s.runAs(ctx, i, &starting); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	for i, s := range sites {
		res.add(s, i < len(o.Servers))
	}
	return res, nil
}

// runAs runs the site of a number: those of frozen servers come first.
func (s *freezeSite) runAs(ctx context.Context, number int, starting *sync.WaitGroup) error {
	started := sync.OnceFunc(starting.Done)
	defer started()
	site := SiteOptions{Kafka: s.o.Kafka, Label: "freeze", AppendTime: true}
	if number < len(s.o.Servers) {
		s.name = fmt.Sprintf("server %d", number+1)
		site.MySQL = s.o.Servers[number]
		s.freeze, s.thaw = site.MySQL.Pause, site.MySQL.Resume
	} else {
		s.name = fmt.Sprintf("link %d", number+1-len(s.o.Servers))
		proxy, err := sandbox.NewProxy(s.o.Links.Addr())
		if err != nil {
			return err
		}
		defer proxy.Close()
		site.MySQL = s.o.Links
		site.Source = proxy.Addr()
		s.freeze = func() error {
			proxy.Freeze()
			return nil
		}
		s.thaw = func() error {
			proxy.Thaw()
			return nil
		}
	}
	disturb := func(ctx context.Context) error {
		started()
		starting.Wait() // or the first site could take all rounds
		return s.takeRounds(ctx)
	}
	return s.run(ctx, new(Outcome), scenario{
		site: site, build: s.o.Build, seed: s.o.Seed + uint64(number), load: &Load{Rate: 20, Workers: 4, MaxRows: 3},
		start: s.startConnected, disturb: disturb, drain: s.caughtUp, verify: s.verify,
	})
}

func (s *freezeSite) takeRounds(ctx context.Context) error {
	random := rand.New(rand.NewPCG(s.o.Seed, uint64(len(s.name))))
	for length := range s.lengths {
		if err := pause(ctx, within(random, 100*time.Millisecond, 2*time.Second)); err != nil {
			return err
		}
		r := &freezeRound{begin: time.Now(), marker: fmt.Sprintf("thaw-%d", len(s.rounds)+1)}
		s.rounds = append(s.rounds, r)
		if err := hold(ctx, length, s.freeze, s.thaw); err != nil {
			return err
		}
		r.end = time.Now()
		if err := s.recovered(ctx, r.marker); err != nil {
			return fmt.Errorf("after %.1f s: the relay did not recover: %w", length.Seconds(), err)
		}
		s.o.Progress.printf("%s: %.1f s, all published and saved %.1f s later",
			s.name, length.Seconds(), time.Since(r.end).Seconds())
	}
	return nil
}

// lostAt is the line of the relay's log that tells the end of a connection.
var lostAt = regexp.MustCompile(`(?m)^time=(\S+) .*msg="source connection lost"`)

func (s *freezeSite) verify(ctx context.Context) error {
	s.connects = s.countLogged(sourceConnected)
	for _, m := range lostAt.FindAllStringSubmatch(s.relay.Log(), -1) {
		at, err := time.Parse(time.RFC3339Nano, m[1])
		if err != nil {
			return err
		}
		s.ends = append(s.ends, at)
	}
	return s.compare(ctx, comparison{inspect: func(m relaytest.Message) error {
		for _, r := range s.rounds {
			if string(m.Key) == r.marker {
				r.recovered = time.UnixMilli(m.Appended)
			}
		}
		return nil
	}})
}

// add counts a site that has finished.
func (r *FreezeResult) add(s *freezeSite, server bool) {
	report := s.out.Report
	r.Rows += report.Committed
	r.Received += report.Received
	r.Lost += report.Count(relaytest.Lost)
	r.OutOfOrder += report.Count(relaytest.OutOfOrder)
	r.Duplicates += report.Duplicates
	r.Connects += s.connects
	if err := s.out.Err(); err != nil {
		r.Errs = append(r.Errs, fmt.Errorf("%s: %w", s.name, err))
	}
	for _, f := range s.rounds {
		r.round(s.name, f, s.ends, server)
	}
}

// round counts a freeze. Ends are those of connections.
func (r *FreezeResult) round(name string, f *freezeRound, ends []time.Time, server bool) {
	if server {
		r.Freezes++
	} else {
		r.Stalls++
	}
	length := f.end.Sub(f.begin)
	r.Total += length
	r.Recoveries = append(r.Recoveries, max(f.recovered.Sub(f.end), 0))
	i := slices.IndexFunc(ends, func(at time.Time) bool { return at.After(f.begin) })
	if i >= 0 && ends[i].Before(f.end) {
		took := ends[i].Sub(f.begin)
		r.Detections = append(r.Detections, took)
		if took > freezePatience+freezeGrace {
			r.Late++
		}
		if took > freezePatience+freezeGrace+freezeBusy {
			r.Errs = append(r.Errs, fmt.Errorf("%s: what lasted %v was noticed after %v", name, length, took))
		}
		return
	}
	if length > freezePatience+freezeGrace+freezeBusy {
		r.Unnoticed++
		r.Errs = append(r.Errs, fmt.Errorf("%s: what lasted %v was not noticed", name, length))
	}
}

// Err is nil when the promise was kept and everything was noticed in time.
func (r *FreezeResult) Err() error {
	return errors.Join(r.Errs...)
}

// String is the table of figures.
func (r *FreezeResult) String() string {
	return table([][2]string{
		{"freezes of MySQL, stalls of links", fmt.Sprintf("%d, %d, in all %.0f s", r.Freezes, r.Stalls, r.Total.Seconds())},
		{"seed", fmt.Sprint(r.Seed)},
		{"committed rows", fmt.Sprint(r.Rows)},
		{"received", fmt.Sprint(r.Received)},
		{"lost", fmt.Sprint(r.Lost)},
		{"out of order", fmt.Sprint(r.OutOfOrder)},
		{"duplicates", fmt.Sprint(r.Duplicates)},
		{"connections to a source", fmt.Sprint(r.Connects)},
		{"noticed", fmt.Sprintf("%d, after %s", len(r.Detections), spread(r.Detections))},
		{"noticed later than 3 heartbeats and 1 s", fmt.Sprint(r.Late)},
		{"not noticed though longer", fmt.Sprint(r.Unnoticed)},
		{"recovery", spread(r.Recoveries)},
	}) + "recovery: from the end of a freeze to the first row committed after it, in Kafka\n"
}
