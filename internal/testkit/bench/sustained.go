package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Targets of the sustained rate, against Debezium with a job and against the job alone.
const wantSustained, wantSustainedLimit = 1.3, 0.7

const figureFailed = "rows/s, the lowest that was not kept"

// keeper is a way to keep an outbox table level.
type keeper struct {
	name string
	// start is nil for the limit, which publishes nothing.
	start func(ctx context.Context, s *servers, topic string) (*child, error)
	// relay is nil if a job deletes the rows.
	relay *auditedRelay
}

type sustainedFlags struct {
	drainFlags

	first  int
	fixed  bool
	length time.Duration
}

func sustainedCommand(ctx context.Context, g global, args []string) ([]*table, error) {
	var f sustainedFlags
	flags := flag.NewFlagSet("sustained", flag.ContinueOnError)
	flags.IntVar(&f.first, "rate", 4000, "rows per second of the first attempt")
	flags.BoolVar(&f.fixed, "fixed", false, "try no other rate")
	flags.DurationVar(&f.length, "length", shortestAttempt, "of each attempt")
	flags.StringVar(&f.only, "only", "production,debezium-tuned,job", "contestants, with commas between them")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	flags.StringVar(&f.cpuprofile, "cpuprofile", "", "folder for a CPU profile of the relay")
	flags.Var(&f.sets, "set", "configuration of the relay, as in -set kafka.linger=5ms; may be repeated")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if f.length < shortestAttempt || f.first < lowestRate {
		return nil, fmt.Errorf("want a -length of at least %v, and a -rate of at least %d", shortestAttempt, lowestRate)
	}

	names := strings.Split(f.only, ",")
	results := map[string]*rateSearch{}
	for _, name := range names {
		found, err := f.measure(ctx, g.broker, name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		results[name], f.first = found, found.best.rate
	}
	return []*table{f.table(names, results)}, nil
}

func (f *sustainedFlags) keeper(ctx context.Context, s *servers, name string) (keeper, error) {
	switch name {
	case "job":
		return keeper{name: name}, nil
	case "debezium-tuned":
		settings := slices.Concat(tuned, []string{"skipped.operations=d,t"})
		return keeper{name: name, start: debeziumFollows(name, settings...)}, nil
	case "production":
		err := f.prepareRelay(ctx, s)
		a := &auditedRelay{
			program: f.program, profileDir: f.cpuprofile, production: true, retention: shortDelay,
			sets: slices.Concat([]string{"audit.delay=" + shortDelay.String()}, f.sets),
		}
		return keeper{name: name, start: a.contestant(name).start, relay: a}, err
	}
	return keeper{}, errors.New("-only: want some of production, debezium-tuned and job")
}

// measure finds the rate of one keeper. Its program runs throughout.
func (f *sustainedFlags) measure(ctx context.Context, b *broker, name string) (_ *rateSearch, err error) {
	s, err := startServers(ctx, b)
	if err != nil {
		return nil, err
	}
	defer s.Close()

	k, err := f.keeper(ctx, s, name)
	if err != nil {
		return nil, err
	}
	site := &sustainedSite{keeper: k, s: s}
	defer func() { err = errors.Join(err, site.close()) }()
	if err := site.open(ctx); err != nil {
		return nil, err
	}
	if err := site.warmUp(ctx, f.first/2); err != nil {
		return nil, err
	}

	search := &rateSearch{}
	for rate := f.first; rate > 0; rate = search.next() {
		a, err := site.attempt(ctx, rate, f.length)
		if err != nil {
			return nil, err
		}
		say(fmt.Sprintf("%s: %v", name, a))
		if search.note(a); f.fixed {
			break
		}
	}
	if search.best == nil {
		return nil, fmt.Errorf("it did not keep %d rows per second", search.failed)
	}
	return search, nil
}

func (f *sustainedFlags) table(names []string, results map[string]*rateSearch) *table {
	t := &table{Name: "sustained", Contestants: names, Series: map[string]series{}}
	t.About = fmt.Sprintf("the highest rate at which nothing piled up for %v, with a retention of %v",
		f.length, shortDelay)
	for name, found := range results {
		t.Series[name] = found.best.series()
	}

	add := func(name string, digits int, figure func(*rateSearch) float64) {
		t.add(name, digits, func(c string) []float64 { return []float64{figure(results[c])} })
	}
	add(figureRate, 0, func(r *rateSearch) float64 { return float64(r.best.rate) })
	add(figureFailed, 0, func(r *rateSearch) float64 { return float64(r.failed) })
	add(figureCPU, 1, func(r *rateSearch) float64 { return r.best.cpuPerRow().program })
	add(figureMySQL, 1, func(r *rateSearch) float64 { return r.best.cpuPerRow().mysql })
	add(figureServers, 1, func(r *rateSearch) float64 { return r.best.cpuPerRow().servers })

	if !f.fixed {
		t.judge(figureRate, t.ratioOf("production", figureRate, "debezium-tuned", wantSustained, false))
		t.judge(figureRate, t.ratioOf("production", figureRate, "job", wantSustainedLimit, false))
	}
	return t
}
