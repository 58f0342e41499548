package edit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// Relocation is a planned move of a stopped relay to another checkpoint store, another Kafka cluster, or both.
type Relocation struct {
	From, To *config.Config
	// Sources are all those of the configuration that From belongs to.
	Sources []*config.Config
}

// Run stores the whole checkpoint of From for To, and returns what it has done, one line each.
func (r Relocation) Run(ctx context.Context) (done []string, err error) {
	if r.From.Name != r.To.Name {
		return nil, fmt.Errorf("the name changes from %q to %q; keep the name", r.From.Name, r.To.Name)
	}
	editor, err := Open(ctx, r.To, false)
	if err != nil {
		return nil, err
	}
	defer editor.Close()
	c, err := setup.ReadCheckpoint(ctx, r.From)
	if err != nil {
		return nil, err
	}
	present, err := editor.Load(ctx)
	switch {
	case errors.Is(err, checkpoint.ErrNotFound):
		present = &checkpoint.Checkpoint{}
	case err != nil:
		return nil, err
	case present.Time.After(c.Time):
		return nil, fmt.Errorf("%s already has a newer checkpoint; see outbox-relay checkpoint show",
			setup.StoreLocation(r.To))
	}
	if done, err = r.changeCluster(ctx, c); err != nil {
		return nil, err
	}
	if !present.Time.Equal(c.Time) {
		done = append(done, "the checkpoint is copied to "+setup.StoreLocation(r.To))
	}
	if len(done) == 0 {
		return nil, errors.New("both configurations have the same checkpoint and Kafka cluster; change yours first")
	}
	c.FencingToken = max(c.FencingToken, present.FencingToken) + 1
	c.Time = time.Now()
	return done, editor.Save(ctx, c)
}

// changeCluster notes in c that its rows stay in the old cluster, if the new one is another.
func (r Relocation) changeCluster(ctx context.Context, c *checkpoint.Checkpoint) (done []string, err error) {
	from, err := clusterID(ctx, r.From)
	if err != nil {
		return nil, fmt.Errorf("a planned move needs the old cluster (see docs/run/moving.md if it is gone): %w", err)
	}
	to, err := clusterID(ctx, r.To)
	switch {
	case err != nil, from == to:
		return nil, err
	case c.KafkaCluster != "" && c.KafkaCluster != from:
		return nil, fmt.Errorf("the checkpoint is that of cluster %q, not of the old cluster %q; "+
			"see outbox-relay checkpoint show", c.KafkaCluster, from)
	case c.Stalled != nil, c.Snapshot.Reading():
		return nil, errors.New("a snapshot or a stalled topic is unfinished; let the relay catch up on the old cluster")
	}
	c.KafkaCluster = to
	// First, so that finishAudit sees all rows before it.
	c.RuleHistory = inspect.RuleHistory(r.From).Moved(ctx, c, time.Now())
	if r.From.Audits() {
		if err := r.finishAudit(ctx, c); err != nil {
			return nil, err
		}
		done = append(done, "the old cluster has the rows that the audit had yet to check")
	}
	return append(done, fmt.Sprintf("earlier rows stay in cluster %s, and the next run continues in %s", from, to)), nil
}

// finishAudit looks for the unaudited rows in the old cluster, which the audit will not read again.
func (r Relocation) finishAudit(ctx context.Context, c *checkpoint.Checkpoint) error {
	h, err := inspect.Open(ctx, r.From, new(outboxread.Progress))
	if err != nil {
		return err
	}
	defer h.Close()
	for _, rows := range audit.Unaudited(c.Audit, h.Rows().Tables) {
		report, err := h.Verifier(r.Sources).Verify(ctx, verify.Request{
			Selection: rows, From: verify.FromAuto, ListedStatuses: []verify.Status{verify.Missing, verify.Unknown},
		})
		if err != nil {
			return err
		}
		err = report.Each(ctx, func(f verify.Finding) error {
			return fmt.Errorf("%s id %s is %s in the old cluster; run the relay there until its audit has passed that row",
				f.Table, f.ID, f.Status)
		})
		report.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// clusterID asks the first broker that responds.
func clusterID(ctx context.Context, cfg *config.Config) (string, error) {
	o := setup.KafkaConn(cfg)
	o.Cluster = new(conn.Identity)
	link, failures := conn.DialFirst(ctx, &o, setup.ReadTimeout, nil)
	if len(failures) > 0 {
		return "", failures[len(failures)-1]
	}
	if link != nil { // nil if no brokers are configured
		link.Close()
	}
	return o.Cluster.ID(), nil
}
