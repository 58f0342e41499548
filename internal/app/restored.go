package app

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

const (
	// undoneDepth is how many records of each partition are searched once a restore is certain.
	undoneDepth = 10_000
	shownIDs    = 5
)

// undone collects the events that Kafka has and a restored server lacks.
type undone struct {
	server *binlog.Server
	c      *checkpoint.Checkpoint
	// writers generated the checkpoint's last transactions. Records of other servers may be another source's.
	writers map[gtid.UUID]bool

	positions    map[string]bool
	transactions gtid.Set
	topics, ids  []string
	highestID    uint64 // 0 unless ids are integers
}

func newUndone(s *binlog.Server, c *checkpoint.Checkpoint) *undone {
	u := &undone{server: s, c: c, writers: map[gtid.UUID]bool{}, positions: map[string]bool{}}
	var last gtid.GTID
	if c.Last != nil {
		last, _ = gtid.Parse(c.Last.GTID)
	}
	for r := range c.GTIDSet.Ranges() { // after a move by dump and restore, the position has nothing of the old server
		u.writers[r.UUID] = r.UUID == last.UUID || r.UUID.String() == c.SourceUUID
	}
	return u
}

func (u *undone) add(r lastRecord) {
	if !u.writers[r.gtid.UUID] {
		return
	}
	if id, err := strconv.ParseUint(r.id, 10, 63); err == nil {
		u.highestID = max(u.highestID, id)
	}
	if u.server.Executed.Contains(r.gtid) || u.c.GTIDSet.Contains(r.gtid) || u.positions[r.position] {
		return
	}
	u.positions[r.position] = true
	u.transactions.Add(r.gtid)
	if !slices.Contains(u.topics, r.topic) {
		u.topics = append(u.topics, r.topic)
	}
	if r.id != "" && len(u.ids) <= shownIDs {
		u.ids = append(u.ids, r.id)
	}
}

// restoredServer returns the problem of a server that lacks events which Kafka has and c does not cover, or nil.
func restoredServer(
	ctx context.Context, cfg *config.Config, s *binlog.Server, c *checkpoint.Checkpoint,
) *problem.Problem {
	u := newUndone(s, c)
	glance := readLastRecords(ctx, cfg, glanceDepth, u.add)
	if len(u.positions) == 0 {
		return nil
	}
	whole := readLastRecords(ctx, cfg, undoneDepth, u.add) == nil && glance == nil
	events := quote.Count(len(u.positions), "event")
	if !whole || len(u.positions) >= undoneDepth {
		events = "at least " + events
	}
	if len(u.ids) > 0 {
		events += " (id " + firstFew(u.ids) + ")"
	}
	newest := ""
	for r := range u.transactions.Ranges() {
		newest = gtid.GTID{UUID: r.UUID, Tag: r.Tag, Number: r.Last}.String()
	}
	what := fmt.Sprintf("the server at %s was restored, or promoted without its last transactions: it lacks %s that "+
		"Kafka has in %s, through transaction %s", s.Address, events, firstFew(u.topics), newest)
	var steps problem.Steps
	if u.highestID > 0 {
		what += fmt.Sprintf("; the next safe id is %d", u.highestID+1)
		steps = append(steps, raiseIDs(cfg, u.highestID+1))
	}
	steps = append(steps, problem.Do("tell the owners of the consumers that these events were undone"))
	return incident(problem.ServerRestored, quote.Terminal(what), newest, steps...)
}

func firstFew(names []string) string {
	if len(names) > shownIDs {
		return strings.Join(names[:shownIDs], ", ") + ", ..."
	}
	return strings.Join(names, ", ")
}

// raiseIDs returns the step that keeps new events from reusing the ids of undone ones.
// A record does not name its table.
func raiseIDs(cfg *config.Config, next uint64) problem.Step {
	const why = "consumers that deduplicate drop new events with a reused id, so "
	if names := namesOf(cfg); len(slices.Compact(names)) == 1 {
		if table, err := router.ParseTableName(names[0]); err == nil && !table.IsPattern() {
			return problem.Run(problem.Fix, why+"run",
				fmt.Sprintf("ALTER TABLE %s AUTO_INCREMENT = %d;", sqlname.QuoteTable(table), next))
		}
	}
	return problem.Do(fmt.Sprintf("%sraise AUTO_INCREMENT of each outbox table to at least %d", why, next))
}
