package operate

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/internal/repair/replay"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// FixSource implements fix.Source. Each call has connections of its own, so it sees the tables that exist then.
type FixSource struct {
	Config   *config.Config
	Sources  []*config.Config // all of the configuration
	Progress *outboxread.Progress
	// MarkRedriven is fix.DeadLetters.MarkRedriven.
	MarkRedriven func(context.Context, *redrive.Queue) (rows int64)

	start outboxread.PositionCache // a repair and its read-back compare the same rows
}

// FixSourceOf returns the source of h, for fix.Job.Settle.
func FixSourceOf(h *inspect.Inspector, sources []*config.Config) *FixSource {
	return &FixSource{Config: h.Config(), Sources: sources, Progress: h.Progress()}
}

// Checkpoint implements fix.Source.
func (s *FixSource) Checkpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	return setup.ReadCheckpoint(ctx, s.Config)
}

// Tables implements fix.Source.
func (s *FixSource) Tables(ctx context.Context, pattern string) ([]string, error) {
	return setup.TablesNow(ctx, s.Config, setup.Login(s.Config), []string{pattern})
}

// Compare implements fix.Source.
func (s *FixSource) Compare(ctx context.Context, q verify.Request) (fix.Comparison, error) {
	q.StopsAtFirstRecord = true // fix counts no duplicates
	cfg := s.Config
	if q.Loss != nil {
		cfg = inspect.WithRemovedTables(ctx, cfg)
	}
	h, err := inspect.Open(ctx, cfg, s.Progress)
	if err != nil {
		return nil, err
	}

	v := h.Verifier(s.Sources)
	s.start.AttachTo(v.Rows)
	r, err := v.Verify(ctx, q)
	if err != nil {
		h.Close()
		return nil, err
	}
	return comparison{r, h}, nil
}

// comparison is a report with the connections that its repair needs.
type comparison struct {
	*verify.Report

	history *inspect.Inspector
}

func (c comparison) Totals() *verify.Report { return c.Report }

func (c comparison) Close() {
	c.Report.Close()
	c.history.Close()
}

// PublishUpdated implements fix.Source.
func (s *FixSource) PublishUpdated(ctx context.Context, table router.TableName) (int64, bool, error) {
	h, err := inspect.Open(ctx, s.Config, s.Progress)
	if err != nil {
		return 0, false, err
	}
	defer h.Close()
	replayer, err := h.Replayer("")
	if err != nil {
		return 0, false, err
	}
	q := replay.Request{Table: table, From: replay.FromTable}
	rows, err := h.UpdatedRows(ctx, q.Selection)
	if err != nil {
		return 0, false, err
	}
	q.IDs, replayer.OnPublish = rows.Named(), rows.Add
	if _, err := replayer.Plan(ctx, q); err != nil { // such as a missing topic, for which Run would wait
		return 0, false, err
	}
	result, err := replayer.Run(ctx, q)
	if err != nil {
		return result.Published, false, err
	}
	if err := rows.MarkOrDelete(ctx); err != nil {
		return result.Published, false, fmt.Errorf("cannot mark or delete the published rows: %w", err)
	}
	return result.Published, result.Poison == 0 && !result.Incomplete, nil
}

// TablesWithLeftovers implements fix.Source.
func (s *FixSource) TablesWithLeftovers(ctx context.Context, stays time.Duration) (names []string, _ error) {
	prompt := func(r outbox.Rule) bool { return r.Policy.Prompt() }
	if s.Config.Source.Polls() || !slices.ContainsFunc(setup.MarkRules(s.Config), prompt) {
		return nil, nil
	}
	tables, err := poll.FindPassed(ctx, setup.PollOptions(s.Config, nil), stays)
	for _, table := range tables {
		names = append(names, router.TableName(table).String())
	}
	return names, err
}

// CountPoisonRows implements fix.Source.
func (s *FixSource) CountPoisonRows(ctx context.Context) (*permit.Count, error) {
	return inspect.CountPoisonRows(ctx, s.Config)
}

// CountStalled implements fix.Source.
func (s *FixSource) CountStalled(ctx context.Context, topic string) (*permit.Count, error) {
	return inspect.CountStalledRows(ctx, s.Config, topic)
}

// AllowSize implements fix.Source.
func (s *FixSource) AllowSize(topic string, size int) string {
	return setup.KafkaCommands(s.Config).AllowSize(topic, size)
}

// Executed implements fix.Source.
func (s *FixSource) Executed(ctx context.Context) (executed *gtid.Set, err error) {
	err = setup.OnSource(ctx, s.Config, func(c *binlog.Conn) (err error) {
		executed, err = c.Executed(ctx, setup.ReadTimeout)
		return err
	})
	return executed, err
}

// DeadLetterTopics implements fix.Source.
func (s *FixSource) DeadLetterTopics(ctx context.Context) ([]string, error) {
	return setup.UsedPoisonTopics(ctx, s.Config)
}

// OpenDeadLetters implements fix.Source.
func (s *FixSource) OpenDeadLetters(ctx context.Context, topic string) (fix.DeadLetters, error) {
	q, err := setup.OpenDeadLetters(ctx, s.Config, topic)
	if err != nil {
		return nil, err
	}
	return deadLetters{q, s}, nil
}

type deadLetters struct {
	*redrive.Queue

	source *FixSource
}

func (d deadLetters) MarkRedriven(ctx context.Context) int64 {
	return d.source.MarkRedriven(ctx, d.Queue)
}
