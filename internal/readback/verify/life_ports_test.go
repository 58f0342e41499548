package verify_test

import (
	"context"
	"errors"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/internal/repair/poisonread"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/router"
)

var errKilled = errors.New("the command was killed")

// change precedes each change that a command makes.
func (w *world) change() error {
	if w.fuse == 0 {
		return errKilled
	}
	w.fuse--
	return nil
}

// These implement deadletter.TopicStore and deadletter.Sender.

func (w *world) Read(_ context.Context, _ publisher.Reading, receive func(publisher.Letter) error) error {
	for _, l := range w.letters {
		if err := receive(l); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) Places(context.Context) (map[int32]publisher.Place, error) {
	return map[int32]publisher.Place{0: w.place}, nil
}

func (w *world) Annotate(_ int32, offset int64, note string) error {
	err := w.change()
	if err == nil {
		w.place, w.decoded = publisher.Place{Offset: offset, Note: note}, nil
	}
	return err
}

func (*world) Prepare(context.Context, *router.Record) error { return nil }

func (w *world) Send(_ context.Context, records ...*router.Record) ([]*router.Record, error) {
	for n, rec := range records {
		if err := w.change(); err != nil {
			return records[:n], err
		}
		if !w.produce(rec) {
			return records[:n], &deadletter.RefusedError{Err: &poison.Poison{Reason: publisher.ReasonTooLarge}}
		}
	}
	return records, nil
}

func (w *world) letterOptions() deadletter.Options {
	return deadletter.Options{
		Topic: "dead", ParksKeys: w.policy == "park", IDHeaders: func(string) []string { return []string{"ce_id"} },
	}
}

func (w *world) progress(context.Context, string) (_ *deadletter.Progress, err error) {
	if w.decoded == nil {
		w.decoded, err = deadletter.NewProgress(w.letterOptions(), map[int32]publisher.Place{0: w.place})
	}
	return w.decoded, err
}

// These implement fix.Relay.

func (w *world) Status() (*status.Status, error) {
	st := &status.Status{Role: status.RoleActive, Ready: w.halt == nil, CaughtUp: true, Halt: w.halt}
	st.Checkpoint.SavedAt, st.Checkpoint.GTIDSet = time.Now(), firstTransactions(w.saved()).String()
	for _, l := range w.stored.Losses {
		st.PossibleLosses = append(st.PossibleLosses, status.DescribeLoss(l, nil))
	}

	found := stored.Problems(&w.stored)
	if w.halt != nil {
		found = append(found, problem.Problem{Code: problem.PoisonRow, Subject: w.halt.Position, Blocks: true})
	}
	if w.stalls() {
		st.Ready, st.Stall = false, &status.Stall{Topics: []status.StalledTopic{{Topic: missingTopic, SkipCommand: "s"}}}
		found = append(found, problem.Problem{Code: problem.TopicStalled, Topic: missingTopic, Blocks: true})
	}
	progress, err := w.progress(context.Background(), "")
	for _, l := range w.letters {
		if err == nil && progress.Classify(l).State.IsPending() {
			found = append(found, problem.Problem{Code: problem.DeadLetters, Topic: "dead"})
			break
		}
	}
	st.Problems = append([]problem.Problem{}, problem.List("", found)...)
	return st, err
}

func (w *world) Skip(string) error {
	err := w.change()
	if err == nil {
		w.rows[w.passed].skippedByHand = true
		w.permit = nil
		w.runRelay()
	}
	return err
}

func (w *world) SkipTopic(string, *permit.Permit) error {
	err := w.change()
	for _, row := range w.rows {
		if err == nil && row.stalled {
			row.stalled, row.skippedByHand = false, true
			w.listAsSkipped(row, "topic_skipped")
		}
	}
	return err
}

func (w *world) Retry(string) error {
	w.permit = nil
	w.runRelay()
	return nil
}

func (w *world) Permit(_ string, p *permit.Permit) error {
	err := w.change()
	if err == nil {
		w.permit = permit.NewCursor(p, w.standIns().ReadVersions)
		w.runRelay()
	}
	return err
}

func (w *world) Dismiss(_ context.Context, id string) error {
	err := w.change()
	if err == nil {
		stored.Dismiss(&w.stored, id)
	}
	n := w.stored.Skipped.Of(lifeTable)
	for _, row := range w.rows {
		row.unlisted = row.unlisted && n != nil && n.Unlisted > 0
	}
	return err
}

func (w *world) standIns() poisonread.Reader {
	limitOf := func(context.Context, string) recordsize.Limit { return recordsize.Limit{Bytes: w.limit} }
	return poisonread.Reader{Rules: w.reader, Server: w, IDHeaders: []string{"id", "ce_id"}, TopicLimit: limitOf}
}

// These implement poisonread.Server.

func (w *world) ReadAfter(
	_ context.Context, _ *checkpoint.Checkpoint, _ outboxread.Selection, visit func(*outboxread.Row) error,
) (err error) {
	for _, row := range w.rows[w.saved():] {
		err = errors.Join(err, visit(row.read(true)))
	}
	return err
}

func (w *world) ReadTable(
	_ context.Context, _ *outboxread.Table, s outboxread.Selection, _ outboxread.Scan, visit func(*outboxread.Row) error,
) (_ outboxread.TimeSource, err error) {
	for _, row := range w.rows {
		if now := row.read(false); !row.deleted && s.MatchesIDs(now) {
			err = errors.Join(err, visit(now))
		}
	}
	return outboxread.TimeSource{}, err
}

// lifeSource implements fix.Source, for a table without after_publish.
type lifeSource struct {
	fix.Source // nil

	w *world
}

func (lifeSource) WithLock(_ context.Context, work func() error) error { return work() }
func (lifeSource) Executed(context.Context) (*gtid.Set, error)         { return nil, nil }
func (lifeSource) TablesWithLeftovers(context.Context, time.Duration) ([]string, error) {
	return nil, nil
}
func (lifeSource) DeleteVerified(context.Context, *outboxread.IDSelection) (int64, error) {
	return 0, nil
}

func (lifeSource) DeadLetterTopics(context.Context) ([]string, error) { return []string{"dead"}, nil }

func (lifeSource) AllowSize(string, int) string { return "kafka-configs.sh" }

func (s lifeSource) CountPoisonRows(ctx context.Context) (*permit.Count, error) {
	w := s.w
	count, err := w.standIns().CountPoisonRows(ctx, w.checkpoint(), func(int) bool { return true })
	if err == nil {
		count.Through = firstTransactions(len(w.rows))
	}
	return count, err
}

func (s lifeSource) CountStalled(ctx context.Context, topic string) (*permit.Count, error) {
	return s.w.standIns().CountStalledRows(ctx, s.w.checkpoint(), topic)
}

func (s lifeSource) Checkpoint(context.Context) (*checkpoint.Checkpoint, error) {
	return s.w.checkpoint(), nil
}

func (s lifeSource) OpenDeadLetters(ctx context.Context, _ string) (fix.DeadLetters, error) {
	q, err := deadletter.Open(ctx, s.w.letterOptions(), s.w)
	return lifeLetters{q, s.w}, err
}

func (s lifeSource) Compare(ctx context.Context, q verify.Request) (fix.Comparison, error) {
	w := s.w
	o := verify.Offline{
		Topics: w.topics, MaxValue: w.limit, Losses: w.stored.Losses, SkippedByHand: map[string]bool{},
		BeforeStart: map[string]bool{},
	}
	for n, row := range w.rows {
		o.Binlog = append(o.Binlog, row.read(true))
		if w.inFlight(n) {
			o.InFlight = append(o.InFlight, row.read(true))
		}
		if !row.deleted {
			o.Table = append(o.Table, row.read(false))
		}
		o.SkippedByHand[row.id], o.BeforeStart[row.id] = row.skippedByHand, row.inSnapshot
	}

	report, err := o.Compare(ctx, &verify.Verifier{
		Rows: w.reader, Progress: new(outboxread.Progress), IDHeaders: []string{"id", "ce_id"},
		DeadLetterTopics: []string{"dead"}, DeadLetterProgress: w.progress,
		SkipsPoison:   func(int) bool { return w.policy == "skip" },
		HaltsOnPoison: func(int) bool { return w.policy == "halt" },
	}, q)
	return lifeComparison{report, w}, err
}

type lifeLetters struct {
	*deadletter.Queue

	w *world
}

func (lifeLetters) MarkRedriven(context.Context) int64 { return 0 }
func (lifeLetters) Close()                             {}

func (l lifeLetters) Publish(ctx context.Context, plan deadletter.Plan) (deadletter.Result, error) {
	pass := l.NewRedriveRun(l.w, plan)
	err := pass.Run(ctx, publisher.Reading{All: true})
	return pass.Result, err
}

type lifeComparison struct {
	*verify.Report

	w *world
}

func (c lifeComparison) Totals() *verify.Report { return c.Report }

func (c lifeComparison) Repair(ctx context.Context) (repaired int64, failed error) {
	err := c.EachRepairRecord(ctx, func(_, _ string, rec *router.Record) {
		acked, err := c.w.Send(ctx, rec)
		repaired += int64(len(acked))
		if err != nil {
			failed = err
		}
	})
	return repaired, errors.Join(err, failed)
}

// These implement fix.Operator.

func (w *world) Say(text string)                     { w.journal = append(w.journal, "    "+text) }
func (*world) ShowProblem(problem.Problem)           {}
func (*world) ShowSteps(problem.Steps)               {}
func (*world) Confirm(context.Context) (bool, error) { return true, nil }
func (*world) ShowProgress(string) func()            { return func() {} }
func (*world) Report(fix.Result, error) error        { return nil }

// AnswersNo answers truthfully whether rows were deleted.
func (w *world) AnswersNo(context.Context, string, string) bool {
	return !slices.ContainsFunc(w.rows, func(r *lifeRow) bool { return r.deleted })
}
