package start

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// This file notices that Kafka is ahead of the checkpoint, because that was lost or its server was restored. An error
// proves nothing, and stops no start.

const (
	// reviewTimeout is how long that may delay a first start, or a start on another server.
	reviewTimeout = 10 * time.Second
	// glanceDepth is how many records of each partition are read, with room for those of other sources.
	glanceDepth = 20
)

// Reviewer implements relay.Reviewer for one source.
type Reviewer struct {
	Config *config.Config
	Flags  setup.RunOptions
}

// Review returns the problem of a start from c if Kafka is ahead of it, or nil.
func (r Reviewer) Review(ctx context.Context, c *checkpoint.Checkpoint, first bool) *problem.Problem {
	cfg, f := r.Config, r.Flags
	if cfg.Source.Polls() || first && Skips(cfg) || !first && c.SourceUUID == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()
	if first {
		// Kafka has the records of a moved rule, because the other source has published them.
		if names := setup.NamesOf(cfg); len(inspect.Gaps{Config: cfg, Flags: f}.NotInherited(ctx, names)) < len(names) {
			return nil
		}
		server := sync.OnceValue(func() *binlog.Server { return reviewedServer(ctx, cfg, f) })
		return lostCheckpoint(ctx, cfg, f.Process, server, c.GTIDSet)
	}

	server := reviewedServer(ctx, cfg, f)
	switch {
	case server == nil, server.ReadOnly:
		return nil
	case continuesAfterRestore(ctx, cfg, c):
		return restoredServer(ctx, cfg, newUndone(server, c).afterSkip())
	case server.UUID.String() == c.SourceUUID:
		return restoredServer(ctx, cfg, newUndone(server, c).sinceNewStart(ctx, cfg))
	}
	return restoredServer(ctx, cfg, newUndone(server, c).onOtherServer())
}

// reviewedServer returns the server with which to compare Kafka's positions, or nil.
func reviewedServer(ctx context.Context, cfg *config.Config, f setup.RunOptions) (server *binlog.Server) {
	_ = setup.OnSource(ctx, cfg, func(conn *binlog.Conn) (err error) {
		if server, err = conn.Server(conn.Login().At()); err == nil && server.ReadOnly {
			return errors.New("a replica may lag, so another server is better")
		}
		return err
	})
	if server != nil && server.UUID.Kind() == gtid.KindMariaDB && f.Source != "" {
		return nil // shards may share a topic, a domain and a server id
	}
	return server
}

// lostCheckpoint returns the problem of a first start at a position after which Kafka has rows already, or nil.
// process is the configuration of all sources, and may be nil. Empty topics need no call of server, which saves a
// connection.
func lostCheckpoint(
	ctx context.Context, cfg, process *config.Config, server func() *binlog.Server, start *gtid.Set,
) *problem.Problem {
	snapshot := cfg.Source.Start == config.StartSnapshot
	var records []lastRecord // one of each topic
	var anonymous []lastRecord
	err := readLastRecords(ctx, cfg, glanceDepth, func(r lastRecord) {
		if r.anonymous {
			if mayRepeat(cfg, start, r) {
				anonymous = append(anonymous, r)
			}
			return
		}
		beforeStart := !snapshot && start.Contains(r.gtid)
		if beforeStart || server() == nil || !server().Executed.Contains(r.gtid) {
			return
		}
		if n := len(records); n > 0 && records[n-1].topic == r.topic {
			records = records[:n-1]
		}
		records = append(records, r)
	})
	evidence, undecided := "", errors.Is(err, sarama.ErrTopicAuthorizationFailed)
	search, cancel := context.WithTimeout(ctx, reviewTimeout/2)
	defer cancel()
	var own *lastRecord
	if len(records) > 0 {
		own, err = ownRecord(search, cfg, server().Executed, records)
		undecided = undecided || err != nil
	}
	if own == nil && len(anonymous) > 0 {
		own = equalRecord(search, cfg, anonymous)
	}
	if own != nil {
		evidence = fmt.Sprintf("topic %s has the row at %s", own.topic, quote.Terminal(own.position))
		if former := formerSource(ctx, cfg, process, own.time); former != "" {
			return movedRule(cfg, former, own, evidence)
		}
	}

	repeated := "the rows since source.start"
	if snapshot {
		repeated = "all rows of the tables"
	}
	step := problem.Do("make sure that consumers ignore the duplicates; to prevent further duplicates, " +
		"stop the relay and restore the checkpoint").Restarting()
	move := problem.Do("if the checkpoint's store or path has changed, restore the checkpoint with the command " +
		"checkpoint move; if the relay has already started, run checkpoint reset first").Restarting()
	what := fmt.Sprintf("the checkpoint in %s was lost or reset (%s, so this relay has run before); "+
		"without the checkpoint, %s are published again, even if they are marked as published", setup.StoreLocation(cfg),
		evidence, repeated)
	if evidence == "" {
		// Every table that is taken over from a worker has marks, so they matter only if this start repeats their rows.
		repeats := snapshot || cfg.Source.Start == config.StartEarliest
		if !undecided || !repeats || server() == nil {
			return nil
		}
		if evidence = markedRows(ctx, cfg, server()); evidence == "" {
			return nil
		}
		what = fmt.Sprintf("the relay started without a checkpoint, and publishes rows of %s that are marked as "+
			"published; the relay cannot tell whether it has lost its checkpoint or another publisher marked those rows",
			evidence)
	}
	if WithoutFile(cfg) && cfg.Checkpoint.Store == config.StoreFile {
		move = problem.Do("if this relay ran in another directory before, stop it and run it there, " +
			"because that directory has its checkpoint").Restarting()
	}
	return stored.NewProblem(problem.CheckpointLost, what, time.Now().String(), step, move)
}

// mayRepeat reports whether a first start may publish the row of an anonymous record again. A snapshot's record has no
// place in the binlog, so it says nothing about a start at a position or a time that the operator has chosen.
func mayRepeat(cfg *config.Config, start *gtid.Set, r lastRecord) bool {
	switch {
	case cfg.Source.Start == config.StartSnapshot:
		return true
	case r.gtid.UUID.Kind() == gtid.KindFile && cfg.Source.Position == config.PositionFile:
		return !start.Contains(r.gtid)
	}
	return cfg.Source.Start == config.StartEarliest
}

// markedRows returns a table of which a first start publishes rows that are marked as published, or "".
func markedRows(ctx context.Context, cfg *config.Config, s *binlog.Server) (evidence string) {
	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()
	rules := setup.MarkRules(cfg)
	_ = setup.OnSource(ctx, cfg, func(c *binlog.Conn) error {
		names, err := rules.Tables(ctx, c.Conn, s.FoldCase)
		for _, name := range names {
			t, err := rules.Describe(ctx, c.Conn, name, s.FoldCase)
			if err != nil {
				continue
			}
			marked := t.Published()
			if rules := setup.RulesCovering(cfg, router.TableName(name), s.FoldCase); len(rules) > 0 &&
				cfg.Source.Start == config.StartSnapshot && rules[0].Snapshot.Where != "" {
				marked += " AND (" + rules[0].Snapshot.Where + "\n)"
			}
			if n, _ := rowscan.Count(ctx, c.Conn, t.Described, marked, 1, nil); n > 0 {
				evidence = router.TableName(name).String()
				return nil
			}
		}
		return err
	})
	return evidence
}
