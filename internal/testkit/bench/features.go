package main

// The command features measures each feature as its users run it, and compares it with the default rule. This file
// runs the rounds and prints the table. features_list.go has the features.

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// input is a size of payload. Both inputs have about the same number of bytes in all.
type input struct {
	name  string
	rows  int
	lines int // of each order
}

func inputsOf(smallRows int) []input {
	return []input{{name: "small", rows: smallRows, lines: 3}, {name: "large", rows: smallRows / 100, lines: 600}}
}

// cost is what one run took for each row, in microseconds.
type cost struct{ cpu, wall float64 }

// costs has the cost of each round, by the names of the input and the feature.
type costs map[[2]string][]cost

func (c costs) median(in input, feature string) cost {
	rounds := c[[2]string{in.name, feature}]
	return cost{
		cpu:  median(figures(rounds, func(c cost) float64 { return c.cpu })),
		wall: median(figures(rounds, func(c cost) float64 { return c.wall })),
	}
}

func featuresCommand(ctx context.Context, args []string, out io.Writer) error {
	var f drainFlags
	flags := flag.NewFlagSet("features [flags] [NAME...]", flag.ContinueOnError)
	flags.IntVar(&f.rounds, "rounds", 3, "runs of each feature on each input")
	flags.IntVar(&f.rows, "rows", 60_000, "rows of the small input; the large input has a hundredth as many")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	flags.StringVar(&f.cpuprofile, "cpuprofile", "", "folder for CPU profiles of the relay")
	if err := flags.Parse(args); err != nil {
		return err
	}
	chosen, err := chooseFeatures(flags.Args())
	if err != nil {
		return err
	}

	began, b := time.Now(), &broker{}
	defer b.Close()
	s, err := startServers(ctx, b)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := f.prepareRelay(ctx, s); err != nil {
		return err
	}

	inputs, measured := inputsOf(f.rows), costs{}
	var failures error
	for _, in := range inputs {
		site := &featureSite{servers: s, input: in, relay: f.program, profiles: f.cpuprofile}
		failures = errors.Join(failures, site.measure(ctx, chosen, f.rounds, measured))
	}
	measured.print(out, inputs, chosen)
	say(fmt.Sprintf("%s took %s on %s", commit(ctx), time.Since(began).Round(time.Second), thisHost().Processor))
	return failures
}

// chooseFeatures returns the default rule and each feature whose name begins with one of names. No names select all.
func chooseFeatures(names []string) ([]feature, error) {
	all := allFeatures()
	for _, name := range names {
		if !slices.ContainsFunc(all, func(f feature) bool { return strings.HasPrefix(f.name, name) }) {
			var known []string
			for _, f := range all {
				known = append(known, f.name)
			}
			return nil, fmt.Errorf("no feature begins with %q; the features are %s", name, strings.Join(known, ", "))
		}
	}

	return slices.DeleteFunc(all, func(f feature) bool {
		isNamed := slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(f.name, name) })
		return len(names) > 0 && !isNamed && f.name != defaultRule
	}), nil
}

// measure adds the costs of one input. Features that read the same rows take turns, so that they meet the same noise.
// A feature that fails does not stop the others.
func (s *featureSite) measure(ctx context.Context, features []feature, rounds int, measured costs) (failures error) {
	for len(features) > 0 {
		n := 1
		for n < len(features) && features[n].rows == features[0].rows {
			n++
		}
		group := features[:n]
		features = features[n:]

		// The unmeasured run gives Kafka's compiler and the page cache a start.
		if group[0].name == defaultRule {
			if _, err := s.try(ctx, group[0]); err != nil {
				return err
			}
		}
		for range rounds {
			for _, f := range group {
				c, err := s.try(ctx, f)
				if ctx.Err() != nil {
					return ctx.Err()
				}
				what := fmt.Sprintf("%s on the %s input", f.name, s.input.name)
				if err != nil {
					say(what + ": " + err.Error())
					failures = errors.Join(failures, errors.New(what+" failed"))
					continue
				}

				say(fmt.Sprintf("%s: %s µs of CPU and %s µs of wall time per row", what, digits(c.cpu), digits(c.wall)))
				key := [2]string{s.input.name, f.name}
				measured[key] = append(measured[key], c)
			}
		}
	}
	return failures
}

// print writes the medians as a Markdown table.
func (c costs) print(out io.Writer, inputs []input, features []feature) {
	fmt.Fprint(out, "| Feature | What is measured |")
	for _, in := range inputs {
		fmt.Fprintf(out, " %s: CPU per row, µs | CPU | Wall time |", in.name)
	}
	fmt.Fprintf(out, "\n|---|---|%s\n", strings.Repeat("--:|--:|--:|", len(inputs)))
	for _, f := range features {
		fmt.Fprintf(out, "| `%s` | %s |", f.name, f.about)
		for _, in := range inputs {
			own, base := c.median(in, f.name), c.median(in, defaultRule)
			if own.cpu == 0 || base.cpu == 0 {
				fmt.Fprint(out, " failed | | |")
				continue
			}
			fmt.Fprintf(out, " %s | %s | %s |", digits(own.cpu), times(own.cpu/base.cpu), times(own.wall/base.wall))
		}
		fmt.Fprintln(out)
	}

	fmt.Fprintln(out)
	for _, in := range inputs {
		fmt.Fprintf(out, "- The %s input has %d rows of about %d bytes, and the default rule publishes %.0f rows per second.",
			in.name, in.rows, len(newOrder(in.rows/2, in.lines).json()), 1e6/c.median(in, defaultRule).wall)
		if path, column := c.median(in, rulesOnPath), c.median(in, rulesOnColumn); path.cpu > 0 && column.cpu > 0 {
			fmt.Fprintf(out, " `%s` takes %s the CPU time of `%s`.", rulesOnPath, times(path.cpu/column.cpu), rulesOnColumn)
		}
		fmt.Fprintln(out)
	}
}

func times(ratio float64) string {
	if ratio >= 10 {
		return fmt.Sprintf("%.0f×", ratio)
	}
	return fmt.Sprintf("%.2f×", ratio)
}
