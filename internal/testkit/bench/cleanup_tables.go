package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/sandbox"
)

// This file measures a cleanup that is bound by round trips: that of many tables on a distant server.

// wantTablesRate is against tablesRelease.
const wantTablesRate, tablesRelease = 1.5, "0.8.0"

var manyTables = workload{Name: "tables", Rows: 50_000, PerTx: 10, JSON: 290, Partitions: 4, Tables: 100}

func cleanupTablesCommand(ctx context.Context, g global, args []string) ([]*table, error) {
	var f drainFlags
	flags := flag.NewFlagSet("cleanup-tables", flag.ContinueOnError)
	flags.IntVar(&f.rounds, "rounds", g.rounds(3), "measured runs of each contestant")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	flags.Var(&f.releases, "release", "an earlier release to compare with, as in 0.8.0=PROGRAM; may be repeated")
	flags.DurationVar(&f.distance, "distance", shortRoundTrip, "what a proxy adds to each round trip to MySQL, at least")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}

	s, err := startServers(ctx, g.broker)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := f.prepareRelay(ctx, s); err != nil {
		return nil, err
	}

	proxy, err := sandbox.NewProxy(s.MySQL)
	if err != nil {
		return nil, err
	}
	defer proxy.Close()
	proxy.Delay(f.distance / 2)
	s.MySQL = proxy.Addr()

	contestants := f.deletingRelays(s)
	rates := map[string][]float64{}
	for round := range f.rounds {
		for _, c := range contestants {
			rate, err := s.deleteFromTables(ctx, c, f.prefix(c, round))
			if err != nil {
				return nil, fmt.Errorf("%s: %w", c.name, err)
			}
			rates[c.name] = append(rates[c.name], rate)
		}
	}

	t := &table{Name: "cleanup-tables", Contestants: namesOf(contestants)}
	t.About = fmt.Sprintf("deleting %d rows from %d tables, %v away", manyTables.Rows, manyTables.Tables, f.distance)
	t.add(figureDeleted, 0, func(c string) []float64 { return rates[c] })
	t.judge(figureDeleted, t.ratio(figureDeleted, tablesRelease, wantTablesRate, false))
	return []*table{t}, nil
}

// deletingRelays returns the relay and the releases, each with TLS and a delayed delete.
func (f *drainFlags) deletingRelays(s *servers) []contestant {
	sets := partSets(s, shortDelay, "tls", "cleanup")
	all := []contestant{plainRelay(f.program, "", nil, sets, nil)}
	for _, release := range f.releases {
		name, program, _ := strings.Cut(release, "=")
		all = append(all, plainRelay(program, "", nil, sets, nil).named(name))
	}
	return all
}

// deleteFromTables writes a backlog, and returns how many of its rows c deletes per second.
func (s *servers) deleteFromTables(ctx context.Context, c contestant, prefix string) (rate float64, err error) {
	topic := prefix + aggregateType
	if err := errors.Join(s.backlog(ctx, manyTables, nil), s.createTopic(topic, manyTables.Partitions)); err != nil {
		return 0, err
	}
	db, err := s.open()
	if err != nil {
		return 0, err
	}
	defer db.Close()
	before, err := deletedRows(ctx, db)
	if err != nil {
		return 0, err
	}

	relay, err := c.start(ctx, s, prefix)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, relay.stop(), s.deleteTopic(topic)) }()

	var seen progress
	for rows := int64(manyTables.Rows); !isClosed(relay.done) && backoff.Sleep(ctx, 5*watchEvery) == nil; {
		n, err := deletedRows(ctx, db)
		if err != nil {
			return 0, err
		}
		seen.samples = append(seen.samples, sample{time.Since(relay.start), n - before})
		if n-before == rows {
			return seen.steady(rows), nil
		}
	}
	return 0, fmt.Errorf("rows are left in the tables; the end of the program's output:\n%s", relay.output)
}

// deletedRows counts those of all tables, since the server's start.
func deletedRows(ctx context.Context, db *sql.DB) (n int64, _ error) {
	const query = "SELECT `COUNT` FROM information_schema.INNODB_METRICS WHERE NAME = 'dml_deletes'"
	err := db.QueryRowContext(ctx, query).Scan(&n)
	return n, err
}
