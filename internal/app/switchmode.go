package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/relay"
)

// What a switch to poll mode does with the rows that binlog mode has left pending.
const (
	PendingPublish = "publish" // leave them to polling
	PendingMark    = "mark"
	PendingDelete  = "delete" // in tables with that action, and mark them in the others
)

// ModeSwitch moves a stopped relay from one source.mode to the other, whichever the configuration names. The
// application may keep writing. After a failure the relay is still in its old mode, and the switch can be repeated.
type ModeSwitch struct {
	Config   *config.Config
	Flags    setup.RunOptions
	Pending  string // a Pending constant; if empty, such rows make the switch fail
	Log      *slog.Logger
	Progress func(marked int) // called between rounds of marking

	// DeletesStopped is when the application stopped deleting its rows at once, or zero.
	DeletesStopped time.Time
}

// Run switches to mode and describes the result.
func (s ModeSwitch) Run(ctx context.Context, mode string) (string, error) {
	toPoll := mode == config.ModePoll
	switch c, err := setup.ReadCheckpoint(ctx, s.Config); {
	case errors.Is(err, checkpoint.ErrNotFound) && toPoll:
		return "", fmt.Errorf("there is no checkpoint at %s, so the relay cannot tell which rows were published; "+
			"if none of the pending rows was published, simply run the relay in poll mode", setup.StoreLocation(s.Config))
	case errors.Is(err, checkpoint.ErrNotFound) && !s.Config.Source.Polls():
		return "", fmt.Errorf("there is no checkpoint at %s, so nothing shows that this relay has been polling; "+
			"to publish every pending row and then switch, add --set source.mode=poll", setup.StoreLocation(s.Config))
	case errors.Is(err, checkpoint.ErrNotFound): // as after the application's own worker
	case err != nil:
		return "", err
	case c.Polling == toPoll:
		return "the relay is already in " + mode + " mode", nil
	case !c.Paused.IsZero():
		return "", errors.New("the relay is paused, but switching modes has to publish rows; start the relay and run " +
			"outbox-relay resume first")
	}
	if toPoll && setup.MarkRules(s.Config).Delay() > 0 {
		return "", errors.New("the mode is unchanged, because published rows stay pending until after_publish.retention " +
			"ends, and polling would publish them again; set after_publish.action to mark and repeat this command, " +
			"which then marks those rows first")
	}
	if err := s.refuseWritableReplica(ctx); err != nil {
		return "", err
	}
	if err := s.checkTables(ctx, s.Log); err != nil {
		return "", err
	}
	if toPoll {
		return s.toPoll(ctx)
	}
	return s.toBinlog(ctx)
}

// refuseWritableReplica fails unless the first writable server, whose binlog the switch reads, is the primary.
func (s ModeSwitch) refuseWritableReplica(ctx context.Context) error {
	primary := setup.PrimaryOf(s.Config)
	session, err := primary.Open(ctx)
	if err != nil {
		return err
	}
	session.Close()
	if writable := primary.Writable(ctx); len(writable) > 0 && writable[0].At() != session.Login.At() {
		return fmt.Errorf("the switch uses the first writable server, but %s is a replica; the mode is unchanged, "+
			"so list the primary first or set read_only on the replicas", writable[0].At())
	}
	return nil
}

// checkTables refuses rows in an unknown state, and logs failed rows and doubts about time zone and order.
func (s ModeSwitch) checkTables(ctx context.Context, log *slog.Logger) error {
	if err := poll.CheckSwitch(ctx, setup.PollOptions(setup.InMode(s.Config, config.ModePoll), log)); err != nil {
		return fmt.Errorf("the mode is unchanged: %w", err)
	}
	return nil
}

func (s ModeSwitch) toPoll(ctx context.Context) (string, error) {
	if err := s.refuseVanishedRows(ctx); err != nil {
		return "", err
	}
	marked, err := poll.History{
		Keep:    s.Pending == PendingPublish,
		MayMark: s.Pending == PendingMark || s.Pending == PendingDelete, MayDelete: s.Pending == PendingDelete,
		Drain: func(ctx context.Context, marked int) error {
			s.Progress(marked)
			return s.drainBinlog(ctx)
		},
	}.Mark(ctx, setup.PollOptions(setup.InMode(s.Config, config.ModePoll), s.Log))
	if unmarked, ok := errors.AsType[*poll.UnmarkedError](err); ok {
		return "", s.refusePending(unmarked)
	}
	if err != nil {
		return "", err
	}
	result := "switched to poll mode"
	if marked > 0 {
		result += fmt.Sprintf(" (pending rows marked or deleted: %d)", marked)
	}
	return result + "; run with source.mode: poll", s.save(ctx, nil)
}

// refusePending says what the operator can do about the rows that are still pending.
func (s ModeSwitch) refusePending(unmarked *poll.UnmarkedError) error {
	choice, held := "--pending=mark to mark them as published", ""
	if unmarked.Deletes {
		choice = "--pending=delete to delete them for good"
	}
	deletes := func(r outbox.Rule) bool { return r.Policy.Action == outbox.Delete }
	if s.Config.Audits() && slices.ContainsFunc(setup.MarkRules(s.Config), deletes) {
		held = " Published rows also stay pending until the audit has verified their delivery."
	}
	return fmt.Errorf(`%w; the mode is unchanged.%s Compare them with "outbox-relay verify --strict", `+
		"then repeat with %s, or with --pending=publish to have polling send them, after newer rows of their keys",
		unmarked, held, choice)
}

// drainBinlog publishes everything that is committed by now.
func (s ModeSwitch) drainBinlog(ctx context.Context) error {
	cfg := setup.InMode(s.Config, config.ModeBinlog)
	target, err := setup.PositionAt(ctx, cfg, config.StartLatest, s.Log)
	if err != nil {
		return err
	}
	// A run ends after the drain timeout even if Kafka is slower, so only the checkpoint is proof.
	for range 3 {
		if _, err := s.catchUp(ctx, cfg); err != nil {
			return err
		}
		c, err := setup.ReadCheckpoint(ctx, cfg)
		if err != nil || c.GTIDSet.ContainsSet(target) && !c.Snapshot.Reading() {
			return err
		}
	}
	return errors.New(`not all rows reached Kafka, so the mode is unchanged; run "outbox-relay check" and try again`)
}

// refuseUnreadableBinlog fails if check finds that binlog mode could not publish from the source. Polling needs fewer
// privileges and settings, and the switch itself reads no binlog.
func (s ModeSwitch) refuseUnreadableBinlog(ctx context.Context) error {
	cfg := setup.InMode(s.Config, config.ModeBinlog)
	cfg.Source.Start = config.StartLatest
	report, _, err := check.Requirements(ctx, cfg, s.Flags)
	if err != nil {
		return err
	}

	report.Items = slices.DeleteFunc(report.Items, func(i preflight.Item) bool { return i.ID.Part != checks.Source })
	if item := report.Obstacle(); item != nil {
		return errors.New("the mode is unchanged, because binlog mode could not publish: " + describeItem(item))
	}
	return nil
}

func (s ModeSwitch) toBinlog(ctx context.Context) (string, error) {
	if err := s.refuseUnreadableBinlog(ctx); err != nil {
		return "", err
	}

	cfg := setup.InMode(s.Config, config.ModeBinlog)
	// Rows that commit between the position and the end of the drain are published twice. The first round removes
	// the backlog, so that the second is short.
	var position *gtid.Set
	for range 2 {
		var err error
		if position, err = setup.PositionAt(ctx, cfg, config.StartLatest, s.Log); err != nil {
			return "", err
		}
		poller, err := s.catchUp(ctx, setup.InMode(s.Config, config.ModePoll))
		if err != nil {
			return "", err
		}
		if n := poller.Held(); n > 0 {
			return "", fmt.Errorf("%s delayed, and binlog mode would never publish them, so the mode is "+
				"unchanged; wait until they are due, or set poll.available_at to none to publish them now",
				quote.Counted(n, "row is", "rows are"))
		}
	}
	if err := s.checkTables(ctx, slog.New(slog.DiscardHandler)); err != nil { // for rows written meanwhile
		return "", err
	}
	return "switched to binlog mode at " + position.String() + "; run with source.mode: binlog", s.save(ctx, position)
}

// catchUp runs the relay until it has caught up. In poll mode it returns the last poller.
func (s ModeSwitch) catchUp(ctx context.Context, cfg *config.Config) (poller *poll.Poller, err error) {
	f := s.Flags
	f.Sink = setup.SinkKafka
	f.UntilCaughtUp = true
	f.NoStandby = true
	if cfg.Source.Polls() != s.Config.Source.Polls() {
		f.Flags += " --set source.mode=" + cfg.Source.Mode // for the command that a halt prints
	}
	o, err := RelayOptions(cfg, f, s.Log, nil)
	if err != nil {
		return nil, err
	}
	r, err := relay.New(o)
	if err != nil {
		return nil, err
	}
	if err = r.Run(ctx); errors.Is(err, relay.ErrActive) {
		// Not wrapped, because ErrActive is printed with advice on a flag of run.
		err = errors.New("another relay of this name is active; stop all its instances first")
	}
	if source, polls := o.Source.(*pollSource); polls {
		poller = source.poller
	}
	return poller, cmp.Or(err, ctx.Err())
}

// save stores the new mode: binlog mode at a position, or poll mode for nil.
func (s ModeSwitch) save(ctx context.Context, position *gtid.Set) error {
	editor, err := edit.Open(ctx, setup.InMode(s.Config, config.ModeBinlog), false)
	if err != nil {
		return err
	}
	defer editor.Close()
	old, err := editor.Load(ctx)
	if err != nil {
		return err
	}
	c := &checkpoint.Checkpoint{
		Name: old.Name, Tables: old.Tables, GTIDSet: cmp.Or(position, new(gtid.Set)), Polling: position == nil,
		Audit: audit.SwitchMode(old.Audit, position), TopicIDs: old.TopicIDs, TopicOffsets: old.TopicOffsets,
		FencingToken: old.FencingToken + 1, Instance: "switch-mode", Time: time.Now(), KafkaCluster: old.KafkaCluster,
	}
	stored.CopyProblems(old, c)
	return editor.Save(ctx, c)
}
