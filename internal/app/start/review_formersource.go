package start

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/table/rulehistory"
)

// An operator can move a rule to a new source that reads the same server. The first start of the new source then finds
// records of its own table in Kafka, although no checkpoint was lost. The checkpoint of the former source explains
// those records, because it remembers which rules that source had, and until when.

// formerSource returns the name of the relay that has given up a table of cfg since a record was written, or "".
// process is the configuration of all sources, and may be nil. A checkpoint that cannot be read explains nothing.
func formerSource(ctx context.Context, cfg, process *config.Config, written time.Time) string {
	if process == nil {
		return ""
	}

	tables := setup.NamesOf(cfg)
	for _, other := range process.Each() {
		if !setup.SharesServer(cfg, other) || tablesOverlap(setup.NamesOf(other), tables) { // this also skips cfg
			continue
		}
		c, err := setup.ReadCheckpoint(ctx, other)
		if err == nil && hadRuleSince(rulehistory.Decode(c.RuleHistory), tables, written) {
			return other.Name
		}
	}
	return ""
}

// hadRuleSince reports whether h has a rule for one of the tables in a period that had not ended by the given time.
// h may be nil.
func hadRuleSince(h *rulehistory.History, tables []string, since time.Time) bool {
	isForTables := func(r rulehistory.Rule) bool { return tablesOverlap([]string{r.Table}, tables) }
	return h != nil && slices.ContainsFunc(h.Periods, func(p rulehistory.Period) bool {
		return (p.End == nil || since.UnixMilli() <= p.End.At) && slices.ContainsFunc(p.Rules, isForTables)
	})
}

// movedRule returns the problem of a first start that repeats a record which another source has published. former is
// the name of that source's relay, and evidence describes the record. movedRule returns nil if a snapshot only repeats
// a snapshot, because the manual tells operators to expect those duplicates when they move a rule.
func movedRule(cfg *config.Config, former string, repeated *lastRecord, evidence string) *problem.Problem {
	if cfg.Source.Start == config.StartSnapshot && strings.HasPrefix(repeated.position, snapshot.PositionPrefix) {
		return nil
	}
	what := fmt.Sprintf("a rule has moved to this new source from the relay %s (%s), "+
		"so rows that Kafka already has are published again", former, evidence)
	step := problem.Do("make sure that consumers ignore the duplicates")
	return stored.NewProblem(problem.CheckpointLost, what, time.Now().String(), step)
}
