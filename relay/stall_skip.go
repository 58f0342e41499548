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
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// If a stalled topic will never work, for example because its name is misspelled, the operator can discard its
// "waiting" rows, which the relay has read but cannot publish, with "outbox-relay skip --topic". This file carries out
// that request:
//
// 1. Relay.SkipTopic checks the request, leaves it in stalls.skipRequest and stops the session.
// 2. stalls.restartForTopicSkip describes the waiting rows in a checkpoint.TopicSkip.
// 3. The loader, which starts each session, stores the skip in the checkpoint: planTopicSkip, completeTopicSkip.
// 4. The new session reads the rows again, and discards each row that the skip covers (stall_skip_rows.go).
//
// No row is discarded before the skip is stored, and a crash only repeats step 4.
//
// Poll mode has no position, so it stores no skip. Its new session scans the tables once, and marks the topic's rows as
// failed.

// SkipTopic discards the rows that are waiting for a stalled topic. If deadLetter is set, it sends them to their
// dead-letter topic instead. Later rows for the topic are not affected, and wait again. granted, which may be nil,
// lists the rows that fix has repaired. The result is a message for the operator.
//
// SkipTopic blocks until the skip is stored in the checkpoint or, in poll mode, until the rows are marked as failed. It
// is safe for concurrent use.
func (r *Relay) SkipTopic(
	ctx context.Context, topic string, deadLetter bool, granted *permit.Permit,
) (string, error) {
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
	// The next session must read the waiting rows again, which is impossible if MySQL has purged their binlog.
	if err := r.CanRestart(ctx); err != nil {
		return "", fmt.Errorf("nothing was skipped: %w", err)
	}

	var warning string
	if deadLetter {
		var err error
		// Each rule has its own dead-letter topic, so check the topic of a waiting row's rule.
		row := &poison.Poison{Err: &router.Poison{Rule: s.stalls.waitingRowRule(topic)}}
		if warning, err = r.opts.checkDeadLetter(ctx, row); err != nil {
			return "", err
		}
	}

	req := &topicSkipRequest{done: make(chan struct{}), permit: granted}
	req.Topic, req.DeadLetter, req.Rules = topic, deadLetter, r.opts.rulesFingerprint()
	if !s.stalls.skipRequest.CompareAndSwap(nil, req) {
		return "", errors.New("nothing was skipped: another skip is being stored, or the relay is stopping; try again")
	}
	s.stop()

	select {
	case <-req.done:
	case <-ctx.Done():
		// In binlog mode, the request stays pending. In poll mode, the skip ends here, with the rows that have been marked so
		// far. finish does nothing if the request has just been finished, so req.err may still be nil.
		if !r.opts.polls() {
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

// rowsToSkip returns the number of rows that are waiting for a topic, and an error if they cannot be skipped.
// A topic that is neither stalled nor held has the zero report, which checkSkippable refuses.
func (s *stalls) rowsToSkip(topic string) (int, error) {
	t := s.waitingTopics()[topic]
	t.Name = topic
	return t.Records, s.checkSkippable(t)
}

// waitingRowRule returns the index of the rule of any row that is waiting for the topic or for its schema. It returns
// router.NoRule if it finds no such row.
func (s *stalls) waitingRowRule(topic string) int {
	// The row may be in the pump, waiting for its schema, or in the spool for the same reason, or in the sink.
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

// checkSkippable returns an error if the waiting rows of a topic cannot be skipped.
func (s *stalls) checkSkippable(t hold.TopicReport) error {
	switch o := s.opts.Target.Isolation; {
	case !t.Stalled:
		return fmt.Errorf("topic %q is not stalled; see outbox-relay status", t.Name)
	case o != nil && slices.Contains(o.DeadLetterTopics, t.Name):
		return fmt.Errorf("%s is a dead-letter topic; create it or grant its ACLs, or change poison.policy", t.Name)
	case !t.Rejected:
		// Stalled is also set if only some partitions are stuck. Rejected means that no record can be expected to get
		// through.
		return fmt.Errorf("only some partitions of topic %s are stalled; restore their brokers", t.Name)
	}
	return nil
}

// topicSkipRequest carries one call of SkipTopic from the session that stops to the next session. SkipTopic waits until
// finish is called. If the next session fails to start, the loader keeps the request for the next attempt. The request
// fails if the relay stops being active, or if another instance has changed the checkpoint.
type topicSkipRequest struct {
	checkpoint.TopicSkip // Through stays nil in poll mode

	permit         *permit.Permit // the waiting rows that fix has counted; nil unless fix sent the request
	rows           atomic.Int64   // the number of skipped rows, for the result message
	unfinishedGTID string         // the transaction that the stopped session had read only in part, or ""

	once sync.Once
	done chan struct{} // closed once the skip is stored or has failed
	err  error
}

// finish completes the request with the result err. Only the first call has an effect. r may be nil.
func (r *topicSkipRequest) finish(err error) {
	if r != nil {
		r.once.Do(func() {
			r.err = err
			close(r.done)
		})
	}
}

// isPending reports whether the request has yet to be finished. It returns false if r is nil.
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

// extendToPermit extends the skip to the rows that fix has counted but the relay has not read yet. Such rows exist with
// exactly-once delivery or a full spool, because the relay then stops reading soon after a stall begins.
// permit.Read has checked that the permit has a Through and at least one row.
func (r *topicSkipRequest) extendToPermit() {
	if r.permit == nil {
		return
	}

	r.Through = r.Through.Clone()
	r.Through.AddSet(r.permit.Through)
	r.LatestMicros = max(r.LatestMicros, r.permit.Rows[len(r.permit.Rows)-1].CommitMicros)
}

// resultMessage describes the completed skip to the operator.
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

// restartForTopicSkip is called after every session, with the error that ended the session. If no skip was requested,
// it returns err. Otherwise it fills in which rows the skip covers, and returns a *restart: an error that makes the
// relay start the next session, and that carries the request there. If the skip has become impossible, the request
// fails. unfinished is the transaction that the pump had read only in part, if any.
func (s *stalls) restartForTopicSkip(ctx context.Context, err error, unfinished checkpoint.Begun) error {
	// skipRequest is nil until SkipTopic sets it. The empty request makes later calls of SkipTopic on this session fail.
	req := s.skipRequest.Swap(&topicSkipRequest{})
	if req == nil {
		return err
	}
	// No new session follows at once if the relay is stopping, has halted, or has been replaced by another instance.
	if ctx.Err() != nil || isHalt(err) || errors.Is(err, errTakenOver) {
		req.finish(errors.New("nothing was skipped: the relay is stopping; run the command again"))
		return err
	}

	// The session may have ended with a restart of its own, which then carries the request too. Any other error is
	// replaced.
	again, ok := errors.AsType[*restart](err)
	if !ok {
		again = &restart{cause: errSkipRequested}
	}

	// Check the topic again, because the stall may have ended while the session was stopping.
	if s.holding != nil {
		s.holding.Refresh() // updates the counts of waiting rows
	}
	rows, refused := s.rowsToSkip(req.Topic)
	// If the topic is isolated, the skip records where each partition's waiting rows begin in the spool. Otherwise the
	// rows wait in the sink or the pump, and planTopicSkip makes the skip cover the topic's rows from the checkpoint's
	// position on.
	if refused == nil && s.holding != nil && !s.opts.polls() {
		refused = s.recordFirstWaitingRows(&req.TopicSkip, err)
	}
	if refused != nil {
		req.finish(fmt.Errorf("nothing was skipped: %w", refused))
		return again
	}

	again.topicSkip = req
	if s.opts.polls() { // in poll mode, the next session finds and counts the rows
		return again
	}

	// The skip covers the transactions that the session has read. read is the position that the tracker would have if
	// Kafka acknowledged everything, and its Set is a copy. held.Latest is the latest commit time that was read, by which
	// the skip recognizes a reused GTID.
	_, read := s.tracker.Mark()
	req.rows.Store(int64(rows))
	req.Through, req.LatestMicros = read.Set, s.held.Latest()
	req.Snapshot = s.progress.inSnapshot.Load()
	// Parse fails if there is no unfinished transaction. Otherwise extendSkipToUnread adds that transaction's first unread
	// row to First, for all partitions.
	if id, err := gtid.Parse(unfinished.GTID); err == nil {
		req.unfinishedGTID = unfinished.GTID
		req.Through.Add(id)
		extendSkipToUnread(&req.TopicSkip, unfinished)
	}

	// In the Listed transactions, the skip applies only from each partition's first waiting row. The transactions that the
	// permit adds were never read, so there the skip applies to all rows of the topic. extendToPermit copies Through
	// before it adds them, so Listed does not grow.
	req.Listed = req.Through
	req.extendToPermit()

	// The pump may have finished a snapshot while some of the snapshot's rows are still held. Progress has the position
	// before the oldest held row. Its argument names the server that is being read, which is not needed here.
	if s.held.Progress("").Position.Snapshot.Reading() {
		req.Snapshot = true
	}
	return again
}

// recordFirstWaitingRows stores in skip the position of the first waiting row of each partition. The session must have
// ended, with the error ended.
//
// The topic's rows before those positions were already handled, so the next session does not publish them again. If one
// of them was a poison row, that session will not notice, and the marker can learn of the failure only from the stored
// checkpoint. The skip is therefore refused unless the final save of the ended session succeeds.
func (s *stalls) recordFirstWaitingRows(skip *checkpoint.TopicSkip, ended error) error {
	// The session must have ended cleanly, and this instance must still be allowed to save. lastSave then makes the
	// final save.
	if ended != nil || !s.hooks.allowed() || s.hooks.lastSave() != nil {
		return errors.New("the checkpoint could not be saved; see outbox-relay status, and run the command again")
	}

	// Unpublished visits the topic's unpublished records, and extendSkipToRecord makes First cover each of them.
	skip.Partitions = s.waitingTopics()[skip.Topic].Count
	err := s.holding.Unpublished(skip.Topic, func(rec *router.Record) { extendSkipToRecord(skip, s.sink, rec) })
	if err != nil {
		return fmt.Errorf("%w; run the command again", err)
	}
	return nil
}

// planTopicSkip adds the pending skip to c, the checkpoint that the new session is about to save. It also removes the
// skips that were made under other rules, because the present rules may route rows to the topic that were never
// waiting.
//
// The new session would publish some rows before First again, and those rows would wait again. extendSkipToDuplicates
// makes each skip cover them, by removing their transactions from Listed. It consults c.Stalled, which has the
// transactions that need not be published again. So planTopicSkip must run after dropOutdatedStall, which may clear
// c.Stalled.
func (l *loader) planTopicSkip(c *checkpoint.Checkpoint) {
	c.TopicSkips = slices.DeleteFunc(slices.Clone(c.TopicSkips), func(s checkpoint.TopicSkip) bool {
		stale := s.Rules != l.relay.opts.rulesFingerprint()
		if stale {
			l.relay.log.Warn("this run's rules differ from those of a skip; its rows may wait again", "topic", s.Topic)
		}
		return stale
	})

	// An earlier attempt to start the session may have stored the skip already. A request without Through comes from poll
	// mode, and is never stored.
	if r := l.topicSkip; r.isPending() && r.Through != nil && !slices.ContainsFunc(c.TopicSkips, r.matches) {
		c.TopicSkips = append(c.TopicSkips, r.TopicSkip)
	}

	for i := range c.TopicSkips {
		extendSkipToDuplicates(&c.TopicSkips[i], c)
	}
}

// matches reports whether s is the stored form of this request.
func (r *topicSkipRequest) matches(s checkpoint.TopicSkip) bool {
	return s.Topic == r.Topic && s.Through.Equal(r.Through) && s.Snapshot == r.Snapshot
}

// completeTopicSkip logs and finishes the pending skip, after the new session s has saved its first checkpoint. In poll
// mode it hands the request to s instead, which finishes the request after one scan of the tables.
func (l *loader) completeTopicSkip(s *session) {
	r := l.topicSkip
	if !r.isPending() {
		return
	}

	s.metrics.skips.WithLabelValues(poison.ReasonTopicSkipped).Inc()
	if r.permit != nil {
		// fix publishes these rows from their table, so the relay must not log them as discarded.
		for _, row := range r.permit.Rows.In(permit.Corrected, permit.AlreadyPublished) {
			l.relay.history.corrected.Store(row.Position(), true)
		}
	}

	if r.permit != nil && len(r.permit.Rows.Lost()) == 0 {
		s.log.Info("no longer waiting for a topic; fix publishes the corrected rows from their table", "topic", r.Topic)
	} else {
		s.log.Warn("the operator skipped the waiting rows of a topic", "topic", r.Topic, "dead_letter", r.DeadLetter)
	}

	// Only a request in poll mode has no Through.
	if r.Through == nil {
		s.stalls.skips.pollRequest = r
	} else {
		r.finish(nil)
	}
}

// topicSkippedError wraps the cause of a Poison that comes from a skip of a topic. It makes the poison handler follow
// the operator's choice instead of the rule's poison policy.
type topicSkippedError struct {
	error

	deadLetter bool // whether the row becomes a dead letter instead of being discarded
}

func (e topicSkippedError) Unwrap() error { return e.error }

// topicSkipPoison returns a Poison for the pump's current row, which is valid but covered by skip. The code that
// handles poison rows then discards the row or makes a dead letter of it.
func topicSkipPoison(c *currentRow, skip *checkpoint.TopicSkip) *poison.Poison {
	rec := &c.rec
	refused := poison.FromRouter(&router.Poison{
		Reason: poison.ReasonTopicSkipped, Detail: "the operator gave up the rows that were waiting for topic " + rec.Topic,
		Table: rec.Table, Rule: int(rec.Rule), ID: string(rec.ID), Topic: rec.Topic, Subject: rec.Subject,
		Position: c.position(),
	})
	refused.Err = topicSkippedError{refused.Err, skip.DeadLetter}
	return refused
}
