package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/testkit/e2e"
)

// matrix runs the cells named in args, or all of e2e.Cells.
func matrix(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("campaign matrix [flags] [MYSQL/TOPOLOGY/KAFKA ...]", flag.ContinueOnError)
	seed := flags.Uint64("seed", 1, "seed of the kills and of the load")
	rounds := flags.Int("rounds", 1, "how often MySQL is killed")
	kills := flags.Int("kills", 3, "random kills of each relay per round")
	parallel := flags.Int("parallel", 2, "how many cells run at once")
	if err := flags.Parse(args); err != nil {
		return err
	}
	cells, err := parseCells(flags.Args())
	if err != nil {
		return err
	}
	results, errs, begin := make([]e2e.MatrixResult, len(cells)), make([]error, len(cells)), time.Now()
	var group errgroup.Group
	group.SetLimit(max(1, *parallel))
	for i, cell := range cells {
		say := func(s string) { fmt.Fprintf(os.Stderr, "%4.0f s  %s: %s\n", time.Since(begin).Seconds(), cell, s) }
		group.Go(func() error {
			results[i], errs[i] = cell.Run(ctx, e2e.CellOptions{
				Seed: *seed, Rounds: *rounds, Kills: *kills, Progress: say,
			})
			if errs[i] != nil {
				errs[i] = fmt.Errorf("%s did not run: %w", cell, errs[i])
			}
			say(fmt.Sprintf("finished, passed: %t", errs[i] == nil && results[i].Err() == nil))
			return nil
		})
	}
	_ = group.Wait() // errs has the error of every cell
	result := slices.Concat(results...)
	fmt.Print(result)
	return errors.Join(result.Err(), errors.Join(errs...))
}

func parseCells(names []string) ([]e2e.Cell, error) {
	if len(names) == 0 {
		return e2e.Cells, nil
	}
	var cells []e2e.Cell
	topologies := []e2e.Topology{e2e.Single, e2e.Replica, e2e.Group, e2e.Galera}
	for _, name := range names {
		parts := strings.Split(name, "/")
		if len(parts) != 3 || !slices.Contains(topologies, e2e.Topology(parts[1])) {
			return nil, fmt.Errorf("invalid cell %q: use MYSQL/single|replica|group|galera/KAFKA, as in 8.4/single/3.9", name)
		}
		cells = append(cells, e2e.Cell{MySQL: parts[0], Topology: e2e.Topology(parts[1]), Kafka: parts[2]})
	}
	return cells, nil
}
