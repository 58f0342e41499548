package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// sustainedTargets are the least rates against Debezium with a job, when both programs are tuned for a high rate.
var sustainedTargets = []struct {
	ours, theirs string
	want         float64
}{
	{"tls" + forHighRate, debeziumSteady + forHighRate, 1.2},
	{"production" + forHighRate, debeziumSteady + forHighRate, 1.1},
}

// sustainedTimeout bounds the whole benchmark, since its programs run throughout.
const sustainedTimeout = 6 * time.Hour

type sustainedFlags struct {
	drainFlags

	limit  int
	length time.Duration
}

// define adds the flags that the variant on disk has too.
func (f *sustainedFlags) define(flags *flag.FlagSet, contestants string) {
	flags.StringVar(&f.only, "only", contestants, "contestants, with commas between them")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	flags.StringVar(&f.cpuprofile, "cpuprofile", "", "folder for a CPU profile of the relay")
	flags.Var(&f.sets, "set", "configuration of the relay, as in -set kafka.linger=5ms; may be repeated")
	flags.Var(&f.releases, "release", "a further contestant for -only, as in 0.7.0=PROGRAM; may be repeated")
}

func sustainedCommand(ctx context.Context, g global, args []string) (_ []*table, err error) {
	var f sustainedFlags
	flags := flag.NewFlagSet("sustained", flag.ContinueOnError)
	f.define(flags, "job-high,tls-high,debezium-steady-high,production-high")
	flags.IntVar(&f.limit, "rate", unlimited, "the most rows per second, to compare the CPU at one rate")
	flags.IntVar(&f.rounds, "rounds", g.rounds(3), "measurements of each contestant")
	flags.DurationVar(&f.length, "length", shortestCount, "of the part of each attempt that counts")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if f.length < shortestCount || f.limit < lowestRate || f.rounds < 1 {
		return nil, fmt.Errorf("want a -length of at least %v, a -rate of at least %d, and one or more -rounds",
			shortestCount, lowestRate)
	}

	sites, err := f.sites(steadyRetention)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, sustainedTimeout)
	defer cancel()
	defer func() {
		for _, site := range sites {
			err = errors.Join(err, site.close())
		}
	}()

	for _, site := range sites {
		if err := f.prepare(ctx, g.broker, site); err != nil {
			return nil, fmt.Errorf("%s: %w", site.name, err)
		}
	}

	results, err := f.search(ctx, slices.Clone(sites))
	if err != nil {
		return nil, err
	}
	return []*table{f.table(results)}, nil
}

// search returns each contestant's highest level attempt of each round.
func (f *sustainedFlags) search(ctx context.Context, sites []*sustainedSite) (map[string][]*attempt, error) {
	results := map[string][]*attempt{}
	for round := 1; round <= f.rounds; round++ {
		for _, site := range sites {
			best, err := highestLevel(offer{filling: site.lastRate, limit: f.limit}, func(o offer) (*attempt, error) {
				a, err := site.attempt(ctx, o, f.length)
				if err == nil {
					say(fmt.Sprintf("round %d, %s: %v", round, site.name, a))
				}
				return a, err
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", site.name, err)
			}
			results[site.name] = append(results[site.name], best)
		}
		slices.Reverse(sites) // so that none is always first
	}
	return results, nil
}

// prepare starts a site's server and program, and warms them up.
func (f *sustainedFlags) prepare(ctx context.Context, b *broker, site *sustainedSite) (err error) {
	if site.s, err = startServers(ctx, b); err != nil {
		return err
	}
	if err := site.open(ctx); err != nil {
		return err
	}
	return site.warmUp(ctx, f.limit)
}

func (f *sustainedFlags) table(results map[string][]*attempt) *table {
	t := &table{Name: "sustained", Contestants: strings.Split(f.only, ","), Series: map[string]series{}}
	t.About = fmt.Sprintf("the highest rate at which nothing piled up for %v, with a retention of %v and unsynced logs",
		f.length, steadyRetention)
	for name, rounds := range results {
		t.Series[name] = rounds[len(rounds)-1].series()
	}

	t.add(figureRate, 0, func(c string) []float64 {
		return figures(results[c], func(a *attempt) float64 { return a.rate(written) })
	})
	addCosts(t, func(c string) []*attempt { return results[c] })

	if f.limit == unlimited {
		for _, target := range sustainedTargets {
			t.judge(figureRate+", "+target.ours, t.ratioOf(target.ours, figureRate, target.theirs, target.want, false))
		}
	}
	return t
}

// addCosts adds the CPU per row. It leaves out an attempt that fell behind, since that has not done all its work.
func addCosts(t *table, attemptsOf func(contestant string) []*attempt) {
	add := func(name string, part func(rowCost) float64) {
		t.add(name, 1, func(c string) []float64 {
			return figures(attemptsOf(c), func(a *attempt) float64 {
				if a.growing() != "" {
					return math.NaN()
				}
				return part(a.costPerRow())
			})
		})
	}
	add(figureCPU, func(c rowCost) float64 { return c.program })
	add(figureMySQL, func(c rowCost) float64 { return c.mysql })
	add(figureServers, func(c rowCost) float64 { return c.servers })
}
