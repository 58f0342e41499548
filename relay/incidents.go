package relay

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/updated"
)

// maxIncidents bounds Checkpoint.Incidents. The oldest is dropped.
const maxIncidents = 4

// review adds to c what Options.Review finds. first says that the store had no checkpoint.
func (l *loader) review(ctx context.Context, c *checkpoint.Checkpoint, first bool) {
	r := l.relay
	if r.o.Review == nil {
		return
	}
	found := r.o.Review(ctx, c, first)
	if found == nil || c.Incidents.Has(found.ID) {
		return
	}
	r.log.Warn("the checkpoint is behind Kafka; see outbox-relay status",
		"code", string(found.Code), "detail", found.What)
	c.Incidents = append(slices.Clone(c.Incidents[max(len(c.Incidents)+1-maxIncidents, 0):]), *found)
}

// incidents keeps Checkpoint.Incidents during a session. Safe for concurrent use.
type incidents struct {
	mu   sync.Mutex
	open problem.Stored
}

// list returns what the next checkpoint holds. i may be nil.
func (i *incidents) list() problem.Stored {
	if i == nil {
		return nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.open
}

func (i *incidents) dismiss(id string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.open = i.open.Without(id)
}

// named is the part of a checkpoint that is only listed: it raises no alert and holds nothing back.
type named struct {
	incidents problem.Stored
	filled    updated.List
}

func namedIn(c *checkpoint.Checkpoint) named {
	if c == nil {
		return named{}
	}
	return named{c.Incidents, c.Filled}
}

func (n named) equal(other named) bool {
	return n.filled.Equal(other.filled) &&
		slices.EqualFunc(n.incidents, other.incidents, func(a, b problem.Problem) bool { return a.ID == b.ID })
}

func (n named) has(id string) bool {
	_, isFilled := n.filled.Without(id)
	return isFilled || n.incidents.Has(id)
}

// DescribeIncidents returns the problems of c.Incidents and c.Filled. Their commands lack the flags of a run. c may be
// nil.
func DescribeIncidents(c *checkpoint.Checkpoint) (problems []problem.Problem) {
	stored := namedIn(c)
	for _, p := range stored.incidents {
		p.Steps = append(slices.Clip(p.Steps),
			problem.Run(problem.Finish, "when that is settled, run", "outbox-relay fix "+quote.Shell(p.ID)))
		problems = append(problems, p)
	}
	for _, n := range stored.filled {
		problems = append(problems, describeFilled(&n))
	}
	return problems
}

func describeFilled(n *updated.Notice) problem.Problem {
	p := problem.Problem{
		ID: n.ID(), Code: problem.RowsFilled, Since: n.Since,
		What: quote.Terminal(fmt.Sprintf("a later transaction changed %s within a day of the INSERT; "+
			"only the inserted values are published, and they may be placeholders", n.Named())),
		Rows: problem.Rows{Count: n.Count(), Table: n.Table, FirstIDs: n.FirstIDs()},
	}
	if n.Table != "" {
		p.Steps = append(p.Steps, problem.Run(problem.Find, "to see the rows that differ, run",
			"outbox-relay verify --from table --table "+quote.Shell(n.Table)))
	}
	p.Steps = append(p.Steps, problem.Run(problem.GiveUp,
		"after an erasure or a backfill, set the rule's on_update to ignore, or run", "outbox-relay dismiss "+n.ID()))
	return p
}

// topicIDs returns the value of Checkpoint.TopicIDs.
func (s *saver) topicIDs() string {
	if s.o.TopicIDs == nil {
		return ""
	}
	return s.o.TopicIDs.State()
}

func (h *history) storedTopicIDs() string {
	if c := h.last.Load(); c != nil {
		return c.TopicIDs
	}
	return ""
}
