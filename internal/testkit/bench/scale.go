package main

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
)

// dimension is one property of a backlog that is varied, while all others stay those of base.
type dimension struct {
	name   string
	what   string // is varied
	points []point
	// modelled tells that the model explains what it changes.
	modelled bool
}

// point is one value of it.
type point struct {
	label   string
	rows    int // in all; as many as keep the relay busy for half a second or more
	servers int // that share the rows, not fewer than those of the point before; 0 for as many
	set     func(*workload)
}

// base is what dimensions start from: the first workload without foreign rows.
var base = workload{PerTx: 10, JSON: 290, Partitions: 4}

// dimensions are all of them.
func dimensions() []dimension {
	payload := func(label string, rows, bytes int) point {
		return point{label: label, rows: rows, set: func(w *workload) { w.JSON = bytes }}
	}
	foreign := func(rows, n int) point {
		return point{label: fmt.Sprint(n), rows: rows, set: func(w *workload) { w.Foreign = n * w.PerTx }}
	}
	spread := func(servers int) point {
		return point{label: fmt.Sprint(servers), rows: 200_000, servers: servers, set: func(*workload) {}}
	}
	numbers := func(set func(*workload, int), values ...int) (points []point) {
		for _, n := range values {
			points = append(points, point{label: fmt.Sprint(n), rows: 200_000, set: func(w *workload) { set(w, n) }})
		}
		return points
	}
	return []dimension{
		{"payload", "bytes of JSON in a row", []point{
			payload("100", 200_000, 100), payload("300", 200_000, 300), payload("1000", 100_000, 1000), payload("3000", 50_000, 3000), payload("10000", 20_000, 10_000), payload("100000", 2_000, 100_000),
		}, true},
		{"transaction", "outbox rows in a transaction", numbers(func(w *workload, n int) { w.PerTx = n }, 1, 10, 100, 1000), true},
		{"foreign", "unwatched rows per outbox row", []point{
			foreign(200_000, 0), foreign(200_000, 1), foreign(50_000, 10), foreign(10_000, 100),
		}, true},
		{"partitions", "partitions of the topic", numbers(func(w *workload, n int) { w.Partitions = n }, 1, 4, 16, 256), false},
		{"keys", "distinct keys", numbers(func(w *workload, n int) { w.Keys = n }, 1, 100, 100_000), false},
		{"tables", "outbox tables under one pattern", numbers(func(w *workload, n int) { w.Tables = n }, 1, 100), false},
		{"sources", "MySQL servers that share the rows, read by one process", []point{spread(1), spread(2), spread(4)}, false},
	}
}

// scaleCommand drains backlogs that differ in one property at a time with the relay, and fits a model of its cost to them.
func scaleCommand(ctx context.Context, g global, args []string) ([]*table, error) {
	f := drainFlags{only: "relay"}
	var names []string
	for _, d := range dimensions() {
		names = append(names, d.name)
	}
	flags := flag.NewFlagSet("scale", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names, ","), "properties to vary, with commas between them")
	flags.IntVar(&f.rounds, "rounds", g.rounds(2), "measured drains of each backlog")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	chosen := strings.Split(*only, ",")
	for _, name := range chosen {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("-only %s: want some of %s", name, strings.Join(names, ", "))
		}
	}
	s, err := startServers(ctx, g.broker)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if f.program == "" {
		if f.program, err = buildRelay(ctx, s.dir, false); err != nil {
			return nil, err
		}
	}
	var tables []*table
	var m model
	for _, d := range dimensions() {
		if !slices.Contains(chosen, d.name) {
			continue
		}
		t, err := f.dimension(ctx, s, d, g.parts(), &m)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", d.name, err)
		}
		tables = append(tables, t)
	}
	if !slices.ContainsFunc(dimensions(), func(d dimension) bool { return d.modelled && !slices.Contains(chosen, d.name) }) {
		tables = append(tables, m.table())
	}
	return tables, nil
}

// dimension measures all points of one, each with the given part of its rows.
func (f *drainFlags) dimension(ctx context.Context, s *servers, d dimension, parts int, m *model) (*table, error) {
	results := map[string][]drainRun{}
	t := &table{Name: "scale-" + d.name, About: "the relay drains a backlog; columns: " + d.what}
	for _, p := range d.points {
		w := base
		p.set(&w)
		w.Name, w.Rows = d.name+" "+p.label, p.rows/parts
		runs, err := f.point(ctx, s, p, w)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.label, err)
		}
		t.Contestants, results[p.label] = append(t.Contestants, p.label), runs
		if d.modelled {
			m.add(w, median(figures(runs, drainRun.cpuPerRow)))
		}
	}
	of := func(figure func(drainRun) float64) func(string) []float64 {
		return func(label string) []float64 { return figures(results[label], figure) }
	}
	t.add(figureRate, 0, of(drainRun.steady))
	t.add(figureCPU, 2, of(drainRun.cpuPerRow))
	t.add(figureServers, 2, of(drainRun.serversPerRow))
	t.add(figurePeak, 1, of(drainRun.peak))
	return t, nil
}

// point drains one backlog some times.
func (f *drainFlags) point(ctx context.Context, s *servers, p point, w workload) ([]drainRun, error) {
	for len(s.peers)+1 < p.servers {
		if err := s.join(ctx); err != nil {
			return nil, err
		}
	}
	w.Rows /= len(s.peers) + 1
	if err := s.backlog(ctx, w, nil); err != nil {
		return nil, err
	}
	want, err := s.truth(ctx)
	if err != nil {
		return nil, err
	}
	relay := theRelay(f.program, "", nil)
	results, err := f.race(ctx, s, []contestant{relay}, want)
	return results[relay.name], err
}
