package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// reasonTopicSkipped marks a good record that the operator has given up with its topic.
const reasonTopicSkipped = "topic_skipped"

// TopicSkipper is a relay that can give up the rows of a stalled topic. *Relay implements it.
type TopicSkipper interface {
	SkipTopic(ctx context.Context, topic string, deadLetter bool) (string, error)
}

// SkipTopic drops the rows that are waiting for a stalled topic, or with newDeadLetter sends them to their dead-letter
// topic. Later rows wait again. It blocks until the decision is in the checkpoint, or in poll mode until the rows are
// marked as failed. Safe for concurrent use.
func (r *Relay) SkipTopic(ctx context.Context, topic string, deadLetter bool) (string, error) {
	s := r.currentSession()
	if s == nil {
		return "", errors.New("nothing was skipped: this instance is not active; run the command on the active instance")
	}
	if _, err := s.stalls.rowsToSkip(topic); err != nil {
		return "", fmt.Errorf("nothing was skipped: %w", err)
	}
	if reason := s.saved.status().Error; reason != "" {
		return "", errors.New("nothing was skipped: the checkpoint cannot be saved: " + reason)
	}
	if err := r.CanRestart(ctx); err != nil {
		return "", fmt.Errorf("nothing was skipped: %w", err)
	}
	var warning string
	if deadLetter {
		var err error
		row := &Poison{Err: &router.Poison{Rule: s.stalls.waitingRowRule(topic)}}
		if warning, err = r.o.checkDeadLetter(ctx, row); err != nil {
			return "", err
		}
	}
	req := &topicSkipRequest{done: make(chan struct{}), permit: poisonrows.PermitFromContext(ctx)}
	req.Topic, req.DeadLetter, req.Rules = topic, deadLetter, r.o.rulesFingerprint()
	if !s.stalls.skipRequest.CompareAndSwap(nil, req) {
		return "", errors.New("nothing was skipped: another skip is being stored, or the relay is stopping; try again")
	}
	s.stop()
	select {
	case <-req.done:
	case <-ctx.Done():
		if r.o.OpenPoller == nil {
			return "", errors.New("the skip is accepted but not stored yet, so a restart would forget it: " +
				cmp.Or(r.Status().Checkpoint.Error, "see outbox-relay status"))
		}
		req.finish(fmt.Errorf("skipped only %s in the time allowed; run the command again",
			quote.Count(req.rows.Load(), "row")))
	}
	if req.err != nil {
		return "", req.err
	}
	return quote.Terminal(req.resultMessage() + warning), nil
}

// rowsToSkip returns the number of rows that wait for a topic, or why they cannot be skipped.
func (s *stalls) rowsToSkip(topic string) (int, error) {
	t := s.waitingTopics()[topic]
	t.Name = topic
	return t.Records, s.checkSkippable(t)
}

// waitingRowRule returns the rule of a row that waits for a topic or its schema, or router.NoRule.
func (s *stalls) waitingRowRule(topic string) int {
	if w := s.encoder.waiting(); w != nil && w.topic == topic {
		return int(w.rule)
	}
	if t := s.waitingTopics()[topic]; t.SchemaErr != nil {
		return int(t.SchemaRule)
	}
	rule := int(router.NoRule)
	if s.sink != nil {
		s.sink.Unacknowledged(func(rec *router.Record) {
			if rec.Topic == topic {
				rule = int(rec.Rule)
			}
		})
	}
	return rule
}

// checkSkippable returns why the waiting rows of a topic cannot be skipped, or nil.
func (s *stalls) checkSkippable(t hold.TopicReport) error {
	switch o := s.o.Isolation; {
	case !t.Stalled:
		return fmt.Errorf("topic %q is not stalled; see outbox-relay status", t.Name)
	case o != nil && slices.Contains(o.DeadLetterTopics, t.Name):
		return fmt.Errorf("%s is a dead-letter topic; create it or grant its ACLs, or change poison.policy", t.Name)
	case !t.Rejected:
		return fmt.Errorf("only some partitions of topic %s are stalled; restore their brokers", t.Name)
	}
	return nil
}

// topicSkipRequest is a call of SkipTopic. The session stops, and the next one reads the rows again and gives them up.
type topicSkipRequest struct {
	checkpoint.TopicSkip

	permit         *poisonrows.Permit // the rows that fix has counted; may be nil
	rows           atomic.Int64
	unfinishedGTID string // the transaction that was being read, or ""

	once sync.Once
	done chan struct{} // closed once the skip is stored or has failed
	err  error
}

// finish reports the outcome. The first call counts. r may be nil.
func (r *topicSkipRequest) finish(err error) {
	if r != nil {
		r.once.Do(func() {
			r.err = err
			close(r.done)
		})
	}
}

// isPending reports whether r, which may be nil, has no outcome yet.
func (r *topicSkipRequest) isPending() bool {
	if r == nil {
		return false
	}
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

// extendToPermit extends the skip to the rows that fix has counted and the relay has not read. Under exactly-once, or with
// a full spool, it stops reading soon after a stall begins.
func (r *topicSkipRequest) extendToPermit() {
	if r.permit == nil {
		return
	}
	r.Through = r.Through.Clone()
	r.Through.AddSet(r.permit.Through)
	r.LatestMicros = max(r.LatestMicros, r.permit.Rows[len(r.permit.Rows)-1].CommitMicros)
}

func (r *topicSkipRequest) resultMessage() string {
	text := fmt.Sprintf("skipped %s of topic %s", quote.Count(r.rows.Load(), "waiting row"), r.Topic)
	if r.Snapshot {
		text += ", and any that the running snapshot has yet to read"
	}
	if r.unfinishedGTID != "" {
		text += ", and any more in transaction " + r.unfinishedGTID
	}
	if r.DeadLetter {
		return text + ": they go to the dead-letter topic; later rows wait again"
	}
	return text + ": they are dropped, and status lists them as rows_skipped until you resolve that with fix; " +
		"later rows wait again"
}

// restartForTopicSkip follows the end of a session. If SkipTopic has stopped it, it returns a restart that carries the skip,
// and otherwise err. unfinished is the transaction in which the pump ended.
func (s *stalls) restartForTopicSkip(ctx context.Context, err error, unfinished checkpoint.Begun) error {
	req := s.skipRequest.Swap(&topicSkipRequest{}) // which refuses later ones
	if req == nil {
		return err
	}
	if ctx.Err() != nil || isHalt(err) || errors.Is(err, errTakenOver) {
		req.finish(errors.New("nothing was skipped: the relay is stopping; run the command again"))
		return err
	}
	again, ok := errors.AsType[*restart](err)
	if !ok {
		again = &restart{cause: errSkipRequested}
	}
	if s.holdingSink != nil {
		s.holdingSink.refreshStalls() // counts the rows
	}
	rows, refused := s.rowsToSkip(req.Topic)
	if refused == nil && s.holdingSink != nil && s.o.OpenPoller == nil {
		refused = s.recordFirstWaitingRows(&req.TopicSkip, err)
	}
	if refused != nil {
		req.finish(fmt.Errorf("nothing was skipped: %w", refused))
		return again
	}
	again.topicSkip = req
	if s.o.OpenPoller != nil { // the next session counts the rows
		return again
	}
	_, read := s.tracker.Mark()
	req.rows.Store(int64(rows))
	req.Through, req.LatestMicros, req.Snapshot = read.Set, s.held.Latest(), s.progress.inSnapshot.Load()
	if id, err := gtid.Parse(unfinished.GTID); err == nil {
		req.unfinishedGTID = unfinished.GTID
		req.Through.Add(id)
		extendSkipToUnread(&req.TopicSkip, unfinished)
	}
	req.Listed = req.Through
	req.extendToPermit()
	if s.held.Progress("").Position.Snapshot.Reading() { // it has been read to its end, and some rows wait
		req.Snapshot = true
	}
	return again
}

// recordFirstWaitingRows notes in a skip where the waiting rows begin, once the session has ended with the given error. The next
// one leaves out the earlier rows, so the stored checkpoint must have their failures.
func (s *stalls) recordFirstWaitingRows(skip *checkpoint.TopicSkip, ended error) error {
	if ended != nil || !s.hooks.allowed() || s.hooks.lastSaveError() != nil {
		return errors.New("the checkpoint could not be saved; see outbox-relay status, and run the command again")
	}
	skip.Partitions = s.waitingTopics()[skip.Topic].Count
	err := s.holdingSink.holder.Unpublished(skip.Topic, func(rec *router.Record) { extendSkipToRecord(skip, s.sink, rec) })
	if err != nil {
		return fmt.Errorf("%w; run the command again", err)
	}
	return nil
}

// planTopicSkip adds the pending skip to the checkpoint that is about to be claimed, and removes those that were made
// under other rules. It must follow dropOutdatedStall.
func (l *loader) planTopicSkip(c *checkpoint.Checkpoint) {
	c.TopicSkips = slices.DeleteFunc(slices.Clone(c.TopicSkips), func(s checkpoint.TopicSkip) bool {
		stale := s.Rules != l.relay.o.rulesFingerprint()
		if stale {
			l.relay.log.Warn("this run's rules differ from those of a skip; its rows may wait again", "topic", s.Topic)
		}
		return stale
	})
	if r := l.topicSkip; r.isPending() && r.Through != nil && !slices.ContainsFunc(c.TopicSkips, r.matches) {
		c.TopicSkips = append(c.TopicSkips, r.TopicSkip)
	}
	for i := range c.TopicSkips {
		extendSkipToDuplicates(&c.TopicSkips[i], c)
	}
}

func (r *topicSkipRequest) matches(s checkpoint.TopicSkip) bool {
	return s.Topic == r.Topic && s.Through.Equal(r.Through) && s.Snapshot == r.Snapshot
}

// completeTopicSkip ends the pending skip once s has claimed the checkpoint. In poll mode, s ends it.
func (l *loader) completeTopicSkip(s *session) {
	r := l.topicSkip
	if !r.isPending() {
		return
	}
	s.metrics.skips.WithLabelValues(reasonTopicSkipped).Inc()
	if r.permit != nil {
		for _, row := range r.permit.Rows.In(poisonrows.Corrected, poisonrows.AlreadyPublished) {
			l.relay.history.corrected.Store(row.Position(), true)
		}
	}
	if r.permit != nil && len(r.permit.Rows.Lost()) == 0 {
		s.log.Info("no longer waiting for a topic; fix publishes the corrected rows from their table", "topic", r.Topic)
	} else {
		s.log.Warn("the operator skipped the waiting rows of a topic", "topic", r.Topic, "dead_letter", r.DeadLetter)
	}
	if r.Through == nil {
		s.stalls.skips.pollRequest = r
	} else {
		r.finish(nil)
	}
}

// topicSkippedError is the cause of a Poison that a TopicSkip covers. It overrides the poison policy.
type topicSkippedError struct {
	error

	deadLetter bool
}

func (e topicSkippedError) Unwrap() error { return e.error }

// topicSkipPoison returns the Poison that gives up a sound row.
func topicSkipPoison(c *currentRow, skip *checkpoint.TopicSkip) *Poison {
	rec := &c.rec
	refused := poisonFromRouter(&router.Poison{
		Reason: reasonTopicSkipped, Detail: "the operator gave up the rows that were waiting for topic " + rec.Topic,
		Table: rec.Table, Rule: int(rec.Rule), ID: string(rec.ID), Topic: rec.Topic, Subject: rec.Subject,
		Position: c.position(),
	})
	refused.Err = topicSkippedError{refused.Err, skip.DeadLetter}
	return refused
}
