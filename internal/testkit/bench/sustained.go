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

// Targets against Debezium with a job: the sustained rate, and MySQL's CPU per row at one rate.
const wantSustained, wantSustainedMySQL = 1.1, 1.05

const (
	figureFailed = "rows/s, the lowest that was not kept"
	figureCostAt = "rows/s at which CPU was measured"
)

// sustainedTimeout bounds the whole benchmark, since its programs run throughout.
const sustainedTimeout = 6 * time.Hour

type sustainedFlags struct {
	drainFlags

	first  int
	fixed  bool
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
	f.define(flags, "production,"+debeziumTLS+",debezium-tuned")
	flags.IntVar(&f.first, "rate", 4000, "rows per second of each round's first attempt, which measures the CPU")
	flags.BoolVar(&f.fixed, "fixed", false, "try no other rate")
	flags.IntVar(&f.rounds, "rounds", g.rounds(3), "searches for the first two contestants; the others get one")
	flags.DurationVar(&f.length, "length", shortestAttempt, "of each attempt")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if f.length < shortestAttempt || f.first < lowestRate || f.rounds < 1 {
		return nil, fmt.Errorf("want a -length of at least %v, a -rate of at least %d, and one or more -rounds",
			shortestAttempt, lowestRate)
	}

	sites, err := f.sites(shortDelay)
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

// search returns each contestant's rounds. Only the first two, which are compared, take part in more than one.
func (f *sustainedFlags) search(ctx context.Context, sites []*sustainedSite) (map[string][]*rateSearch, error) {
	results := map[string][]*rateSearch{}
	for round := 1; round <= f.rounds; round++ {
		searches, err := searchInTurns(len(sites), f.first, f.fixed, func(i, rate int) (*attempt, error) {
			a, err := sites[i].attempt(ctx, rate, f.length)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", sites[i].name, err)
			}
			say(fmt.Sprintf("round %d, %s: %v", round, sites[i].name, a))
			return a, nil
		})
		if err != nil {
			return nil, err
		}

		for i, site := range sites {
			results[site.name] = append(results[site.name], searches[i])
		}
		sites = sites[:min(len(sites), 2)]
		slices.Reverse(sites) // so that neither is always first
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
	return site.warmUp(ctx, f.first*3/4)
}

func (f *sustainedFlags) table(results map[string][]*rateSearch) *table {
	t := &table{Name: "sustained", Contestants: strings.Split(f.only, ","), Series: map[string]series{}}
	t.About = fmt.Sprintf("the highest rate at which nothing piled up for %v, with a retention of %v and unsynced logs",
		f.length, shortDelay)
	for name, rounds := range results {
		if best := rounds[0].best; best != nil {
			t.Series[name] = best.series()
		}
	}

	add := func(name string, digits int, figure func(*rateSearch) float64) {
		t.add(name, digits, func(c string) []float64 { return figures(results[c], figure) })
	}
	add(figureRate, 0, func(r *rateSearch) float64 { return float64(r.kept()) })
	add(figureFailed, 0, func(r *rateSearch) float64 { return float64(r.failed) })
	add(figureCostAt, 0, func(r *rateSearch) float64 { return float64(r.first.rate) })
	addCosts(t, func(c string) (first []*attempt) {
		for _, r := range results[c] {
			first = append(first, r.first)
		}
		return first
	})

	for _, other := range []string{debeziumTLS, "debezium-tuned"} {
		if !f.fixed {
			t.judge(figureRate, t.ratioOf("production", figureRate, other, wantSustained, false))
		}
		t.judge(figureMySQL, t.ratioOf("production", figureMySQL, other, wantSustainedMySQL, true))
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
