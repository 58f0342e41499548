// Swarm hunts for silent loss. Each run draws a set-up and a sequence of things that people do to servers, performs
// them under load, follows the relay's advice at each halt, and compares the committed rows with Kafka. With -routine
// it hunts for false alarms instead; routine.go is the start of that.
//
// It knows the relay only as a binary, so E2E_RELAY can name a release. README.md explains the output and how to add
// an action.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

const (
	exitFaults  = 1
	exitHarness = 2
	exitUsage   = 64
)

func main() {
	code, err := runCampaign()
	if err != nil {
		fmt.Fprintln(os.Stderr, "swarm:", err)
	}
	os.Exit(code)
}

func runCampaign() (int, error) {
	c := campaign{out: os.Stdout}
	flag.Uint64Var(&c.seed, "seed", 1, "the seed of the first run; each further run takes the next")
	flag.IntVar(&c.runs, "runs", 0, "stop after this many runs; 0 means no limit")
	flag.IntVar(&c.workers, "workers", 1, "runs at a time, each with servers of its own")
	audit := flag.Bool("audit", false, "turn the relay's audit on")
	delayed := flag.Bool("delayed", false, "draw only plans with the delayed delete and the audit")
	badRows := flag.Bool("bad-rows", false, "draw plans with bad rows, whose fate every command must report")
	routine := flag.Bool("routine", false, "draw routine work, which must page nobody")
	soak := flag.Bool("soak", false, "repeat routine work on one process for -minutes, and check that it does not grow")
	minutes := flag.Float64("minutes", 5, "start no run after this time")
	shorten := flag.Float64("shorten", -1, "minutes for shortening plans; by default a third of -minutes, or 0 if routine")
	replay := flag.String("plan", "", "run these plans, separated by semicolons, instead of drawing any")
	flag.Parse()

	if *soak {
		*replay = soakPlan
	}
	var err error
	if c.plans, err = parsePlans(*replay); err != nil {
		return exitUsage, err
	}
	*routine = *routine || slices.ContainsFunc(c.plans, func(p plan) bool { return p.routine })
	if *routine && *badRows {
		return exitUsage, errors.New("routine work has no bad rows: choose one of them")
	}
	if *shorten < 0 && !*routine {
		*shorten = *minutes / 3
	}
	c.searching = time.Duration(*minutes * float64(time.Minute))
	c.shortening = time.Duration(*shorten * float64(time.Minute))
	c.draw = func(seed uint64) plan { return draw(seed, *audit, *delayed) }
	if *badRows {
		c.draw = func(seed uint64) plan { return drawBadRows(seed, *audit, *delayed) }
	}

	var b binaries
	if b.current, err = sandbox.Relay(context.Background(), sandbox.Build{}); err != nil {
		return exitHarness, err
	}
	if *routine && !*soak {
		c.draw = func(seed uint64) plan { return drawRoutine(seed, *delayed) }
		if b.release, err = releaseBinary(context.Background()); err != nil {
			return exitHarness, err
		}
	}
	c.execute = func(s *servers, p plan) result {
		switch {
		case *soak:
			return executeSoak(b, p, c.searching, c.out)
		case p.routine:
			return executeRoutine(b, p)
		}
		return execute(b.current, s, p)
	}
	return c.run(), nil
}
