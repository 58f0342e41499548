package start

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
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
	// written has the topics that the relay had used by then. Records of the others may be another service's.
	written conn.TopicIDs
	// kept has the transactions that were not undone. It leaves out GTIDs that the server may have given to new ones.
	kept *gtid.Set
	// keepsAll is set if the server reuses no GTID, so that kept is all that it has executed.
	keepsAll bool
	// before, unless it is zero, is the time from which records are those of new transactions.
	before time.Time

	positions    map[string]bool
	transactions gtid.Set
	topics, ids  []string
	highestID    uint64 // 0 unless ids are integers
}

func newUndone(s *binlog.Server, c *checkpoint.Checkpoint) *undone {
	u := &undone{server: s, c: c, kept: s.Executed, writers: map[gtid.UUID]bool{}, positions: map[string]bool{}}
	u.written.Load(c.TopicIDs)
	var last gtid.GTID
	if c.Last != nil {
		last, _ = gtid.Parse(c.Last.GTID)
	}
	for r := range c.GTIDSet.Ranges() { // after a move by dump and restore, the position has nothing of the old server
		u.writers[r.UUID] = r.UUID == last.UUID || r.UUID.String() == c.SourceUUID
	}
	return u
}

// onOtherServer returns u for a server that has another server_uuid than the checkpoint.
func (u *undone) onOtherServer() *undone {
	u.keepsAll = true
	return u
}

// afterSkip returns u for a checkpoint from which an operator has just removed the transactions that the server lacks.
func (u *undone) afterSkip() *undone {
	u.kept = new(gtid.Set)
	if uuid, err := gtid.ParseUUID(u.c.SourceUUID); err == nil {
		u.writers[uuid] = true
	}
	return u
}

// continuesAfterRestore reports whether c has got such a skip since it was stored. A binlog that has only been reset
// does not count, because the tables still have what it had.
func continuesAfterRestore(ctx context.Context, cfg *config.Config, c *checkpoint.Checkpoint) (restored bool) {
	i := slices.IndexFunc(c.Losses, func(l loss.Loss) bool { return l.Reason == loss.BinlogReset && l.To.After(c.Time) })
	if i < 0 || c.Last != nil {
		return false
	}
	_ = setup.OnSource(ctx, cfg, func(conn *binlog.Conn) error {
		s, err := conn.Server(conn.Login().At())
		if err != nil {
			return err
		}
		begin, err := conn.OldestBinlogTime(ctx, s)
		restored = err == nil && (!s.Purged.IsEmpty() || begin.Before(c.Losses[i].From))
		return err
	})
	return restored
}

// read adds the last records of each partition. Another instance may still be publishing, so only GTIDs that were read
// after a record show that the server lacks its transaction.
func (u *undone) read(ctx context.Context, cfg *config.Config, depth int64) error {
	var doubtful []lastRecord
	err := readLastRecords(ctx, cfg, depth, func(r lastRecord) {
		if u.keepsAll && u.writers[r.gtid.UUID] && !u.kept.Contains(r.gtid) {
			doubtful = append(doubtful, r)
		} else {
			u.add(r)
		}
	})
	if len(doubtful) == 0 {
		return err
	}

	// After an error the earlier GTIDs decide, since no later start would notice the restore.
	_ = u.onServer(ctx, cfg, func(c *binlog.Conn) error {
		now, err := c.Server(u.server.Address)
		if err == nil && now.UUID == u.server.UUID {
			u.kept = now.Executed
		}
		return err
	})
	for _, r := range doubtful {
		u.add(r)
	}
	return err
}

// onServer calls work with a new connection to the address of u.server.
func (u *undone) onServer(ctx context.Context, cfg *config.Config, work func(*binlog.Conn) error) error {
	return setup.OnSource(ctx, cfg, func(c *binlog.Conn) error {
		if c.Login().At() != u.server.Address {
			return fmt.Errorf("it is not %s", u.server.Address)
		}
		return work(c)
	})
}

func (u *undone) add(r lastRecord) {
	if r.anonymous || !u.writers[r.gtid.UUID] || r.templated && u.written.Lacks(r.topic) {
		return
	}
	if id, err := strconv.ParseUint(r.id, 10, 63); err == nil {
		u.highestID = max(u.highestID, id)
	}
	isNew := !u.before.IsZero() && !r.time.Before(u.before)
	if isNew || u.kept.Contains(r.gtid) || u.c.GTIDSet.Contains(r.gtid) || u.positions[r.position] {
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

// restoredServer returns the problem of a server that lacks events which Kafka has and the checkpoint does not
// cover, or nil. u may be nil.
func restoredServer(ctx context.Context, cfg *config.Config, u *undone) *problem.Problem {
	if u == nil {
		return nil
	}
	glance := u.read(ctx, cfg, glanceDepth)
	if len(u.positions) == 0 {
		return nil
	}
	whole := u.read(ctx, cfg, undoneDepth) == nil && glance == nil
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
	what := fmt.Sprintf("the server at %s was restored, or promoted without its last transactions: "+
		"it is missing %s that Kafka has in %s, through transaction %s", u.server.Address, events, firstFew(u.topics),
		newest)
	var steps problem.Steps
	if u.highestID > 0 {
		what += fmt.Sprintf("; the next safe id is %d", u.highestID+1)
		steps = raiseIDs(ctx, cfg, u.highestID+1)
	}
	steps = append(steps, problem.Do("tell the owners of the consumers that these events no longer exist in MySQL"))
	return stored.NewProblem(problem.ServerRestored, quote.Terminal(what), newest, steps...)
}

func firstFew(names []string) string {
	if len(names) > shownIDs {
		return strings.Join(names[:shownIDs], ", ") + ", ..."
	}
	return strings.Join(names, ", ")
}
