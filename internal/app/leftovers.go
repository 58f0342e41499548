package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/cleanup/mark"
	"outbox-relay/internal/cleanup/sweep"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/relay"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// This file wires the deletion of the rows that action: delete leaves behind, and checks what it needs.

// binlogMargin is how many times the delay a server must keep its binlog. For the rest, the relay may be down.
const binlogMargin = 2

func sweeps(rules outbox.Rules) bool {
	return slices.ContainsFunc(rules, func(r outbox.Rule) bool { return r.Policy.Swept })
}

// auditWait returns how long a row normally waits for the audit.
func auditWait(cfg *config.Config) time.Duration {
	if !cfg.Audit.Enabled {
		return 0
	}
	return 2 * cmp.Or(cfg.Audit.Delay, defaultAuditDelay)
}

// wireSweeper sets mark.Options.Sweep if a table needs it, and returns the sweeper or nil.
func wireSweeper(o *relay.Options, cfg *config.Config, f RunOptions) *sweep.Sweeper {
	if o.AfterPublish == nil || !sweeps(o.AfterPublish.Rules) {
		return nil
	}
	sweeper := sweep.New(sweep.Options{
		Wait:     max(o.AfterPublish.Rules.Delay(), auditWait(cfg)),
		OpenRows: func(ctx context.Context) (*outboxread.Reader, error) { return outboxReader(ctx, cfg) },
		OpenVerifier: func(ctx context.Context) (*verify.Verifier, func(), error) {
			h, err := OpenHistory(ctx, cfg, new(outboxread.Progress))
			if err != nil {
				return nil, nil, err
			}
			v := h.Verifier(nil)
			if f.Source != "" { // any GTID that this server lacks is another source's
				v.SharedIDs, v.OtherSources = true, func(context.Context) *gtid.Set { return nil }
			}
			return v, sync.OnceFunc(func() { h.Close() }), nil
		},
		Logger: o.Logger,
	})
	o.AfterPublish.Sweep = sweeper.Run
	return sweeper
}

// warnOfMarkedRows logs at each start what checkMarkedRows finds.
func warnOfMarkedRows(o *relay.Options, cfg *config.Config) {
	log := o.Logger
	addMonitor(o, func(ctx context.Context) {
		found, _ := mark.FindMarked(ctx, commandMarking(cfg)) // marking reports a table that cannot be read
		for _, r := range found {
			log.Warn("rows that are marked as published are not deleted", "table", r.Subject, "fix", r.Steps.Line())
		}
	})
}

// CompareLeftovers implements fix.Source.
func (s *FixSource) CompareLeftovers(ctx context.Context, table router.TableName) (fix.Comparison, error) {
	h, err := OpenHistory(ctx, s.Config, s.Progress)
	if err != nil {
		return nil, err
	}
	// Younger rows are the relay's, which deletes them after its audit.
	before := time.Now().Add(-auditWait(s.Config))
	r, err := h.Verifier(s.Sources).CompareLeftovers(ctx, verify.Leftovers{Table: table, Before: before})
	if err != nil {
		h.Close()
		return nil, err
	}
	return comparison{r, h}, nil
}

// DeleteReadBack deletes the rows that a command has published, and that mark.FailedRows has left because they must be
// read back first. Those that are too young stay for the relay. sources are all of the configuration.
func DeleteReadBack(ctx context.Context, cfg *config.Config, sources []*config.Config) (int64, error) {
	if !sweeps(MarkRules(cfg)) {
		return 0, nil
	}
	source := FixSource{Config: cfg, Sources: sources, Progress: new(outboxread.Progress)}
	r, err := source.CompareLeftovers(ctx, router.TableName{})
	if errors.Is(err, verify.ErrLossOpen) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer r.Close()
	return r.DeleteDelivered(ctx)
}

// checkDeleting returns the findings of check about action: delete, and about a move away from it. stored may be nil.
func checkDeleting(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) []preflight.Item {
	o := commandMarking(cfg)
	results, _ := mark.FindMarked(ctx, o) // other checks report a table that cannot be read
	if delay := o.Rules.Delay(); delay > 0 {
		results = append(results, checkBinlogOutlasts(ctx, cfg, delay)...)
	}
	if stored != nil && mark.Delayed(stored.Marking) && !writesRows(o.Rules) {
		results = append(results, checks.New(checks.Warning, "waiting rows", "",
			"published rows wait for a delayed delete, and without after_publish they stay in their tables",
			problem.Do("to delete them now, run the relay once with action: delete and no retention")))
	}
	return areaMarking.items(results)
}

// checkBinlogOutlasts compares the binlog retention with the delay. Another check reports one that is unknown.
func checkBinlogOutlasts(ctx context.Context, cfg *config.Config, delay time.Duration) []checks.Result {
	var kept servercheck.Retention
	err := onSource(ctx, cfg, func(c *binlog.Conn, _ binlog.Login) (err error) {
		kept, err = servercheck.ReadRetention(servercheck.On((*mysqlconn.Conn)(c)))
		return err
	})
	if err != nil || !kept.Known || kept.Age >= binlogMargin*delay {
		return nil
	}
	const day = 24 * time.Hour // the unit of some servers
	remedy, statement := kept.Extend(max((binlogMargin*delay + day - 1).Truncate(day), servercheck.RecommendedRetention))
	return []checks.Result{checks.New(checks.Failed, "retention", "",
		fmt.Sprintf("a delayed delete finds its rows in the binlog, which must be kept for twice after_publish.retention, "+
			"but is kept for %v (%s)", kept.Age, kept.Source),
		problem.Run(problem.Fix, "shorten after_publish.retention, or "+remedy, statement))}
}
