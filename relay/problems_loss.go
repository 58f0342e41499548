package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// A possible loss is a problem which says that committed rows may be missing from Kafka, for example because MySQL
// purged unread binlogs. It must stay visible until an operator dismisses it, even across restarts, so it is stored in
// the checkpoint. This file keeps the list of possible losses (lossState), shows it in the status and the metrics, and
// implements "outbox-relay dismiss". It also detects one cause itself: a change of the Kafka cluster (clusterWatch).
//
// Any component can call Relay.recordLoss, and must do so before the position advances past the affected rows. Each
// save reads the list after the position, so no stored position is past a loss that is not stored.
//
// A loss has a reason and a time range, From to To. Its id is a hash of what it covers, so a loss that is extended gets
// a new id, and a dismissal cannot remove rows that the operator has not seen. The methods of loss.List return new
// lists and never modify their receiver, so lists can be shared, and can be read without a lock. List.Add(l, now) uses
// now if l has no To, and merges l with a loss that has the same reason and is close in time.

// lossState has the possible losses of one relay. It outlives sessions, and is safe for concurrent use.
//
// A loss moves through the lists as follows:
//  1. add puts the loss in open and in unsaved.
//  2. After a save, setSaved puts the loss in stored. It clears unsaved only if stored then equals open, because a loss
//     may have been added during the save.
//  3. dismiss removes the loss from open, and the next save removes it from stored. If the loss is still in unsaved,
//     that save removes it there too.
//
// Loading a checkpoint replaces open (setLoaded). That undoes a dismissal that was not saved, but keeps unsaved losses.
type lossState struct {
	mu      sync.Mutex // guards all three lists
	open    loss.List  // the current losses, which the next checkpoint will contain
	stored  loss.List  // the losses in the stored checkpoint; nil unless this instance is active
	unsaved loss.List  // the new losses that no checkpoint contains yet, which must survive the end of a session
}

// add records l, which may be merged into an existing loss. If that gives the list a new id, add returns the new or
// extended loss and true. It returns false if the list already covered l.
func (s *lossState) add(l loss.Loss) (changed loss.Loss, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	now, before := time.Now(), s.open
	s.open, s.unsaved = s.open.Add(l, now), s.unsaved.Add(l, now)
	for _, l := range s.open {
		if !before.Has(l.ID) {
			changed, ok = l, true
		}
	}
	return changed, ok
}

// setLoaded replaces the list with the losses of a loaded checkpoint, and adds the unsaved losses again. stored is nil
// when the instance stops being active.
func (s *lossState) setLoaded(stored loss.List) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open, s.stored = stored, stored
	for _, l := range s.unsaved {
		s.open = s.open.Add(l, l.To)
	}
}

// setSaved records that a checkpoint with these losses has been saved.
func (s *lossState) setSaved(stored loss.List) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored = stored
	if stored.Equal(s.open) {
		s.unsaved = nil
	}
}

// dismiss removes a loss from the next checkpoint, and reports whether the id was known. The id can also be a part id,
// which names some rows of a loss. WithoutPart then removes only those rows, and the loss keeps its id. A part id is
// unknown if WithoutPart refuses it, for example because it would remove no rows or all rows.
func (s *lossState) dismiss(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if narrowed, ok := loss.WithoutPart(s.open, id); ok {
		s.open = narrowed
		return true
	}

	// An id that is in s.stored but not in s.open has two possible causes. An earlier call may have dismissed the loss,
	// and the save is still outstanding. A repeated call should then succeed. Or the loss was extended and has a new id,
	// and the call must fail. An extension leaves an entry in s.unsaved, so the id is accepted only if there is none.
	dismissalIsBeingStored := s.stored.Has(id) && s.unsaved == nil
	found := s.open.Has(id) || dismissalIsBeingStored
	s.open = s.open.Without(id)
	return found
}

// openAndStored returns the current losses, and the losses in the stored checkpoint.
func (s *lossState) openAndStored() (open, stored loss.List) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open, s.stored
}

// recordLoss records a possible loss, and asks for an early save. Every checkpoint that is built afterwards contains
// the loss. recordLoss is safe for concurrent use.
func (r *Relay) recordLoss(l loss.Loss) {
	if s := r.currentSession(); s != nil {
		l = s.extendToUnauditedRows(l)
	}
	if changed, ok := r.history.losses.add(l); ok {
		r.logLoss(changed)
		r.saveSoon()
	}
}

// extendToUnauditedRows returns l, extended back to the rows that the audit has not checked yet, if l is a loss of
// binlogs. The audit would have read those rows from the same binlogs, so it can no longer notice if they are missing
// from Kafka.
func (s *session) extendToUnauditedRows(l loss.Loss) loss.Loss {
	if s.auditor == nil || !l.OfBinlogs() {
		return l
	}

	audit := s.auditor.Status()
	// Through is the commit time up to which the audit has checked the rows. It is zero until the first pass has ended,
	// and Since is used instead. l.From is the beginning of the loss's time range.
	if through := cmp.Or(audit.Through, audit.Since); !through.IsZero() && through.Before(l.From) {
		l.From = through
	}
	return l
}

// extendHaltLoss applies extendToUnauditedRows to the loss that skipping the halt h would record. The id of a loss
// depends on its time range, so the halt then shows the same range and id as the later loss.
//
// The result goes into h.extendedLoss, which h.unread returns from then on. The binlog reader's error in h is not
// modified, because a retry may return the same error value, which the status may be reading through the previous halt.
func (r *Relay) extendHaltLoss(h *HaltError) {
	// unread is the binlog reader's description of the rows that a skip may discard, or nil if there is none.
	unread := h.unread()
	if s := r.currentSession(); unread != nil && s != nil {
		h.extendedLoss = new(s.extendToUnauditedRows(*unread))
	}
}

func (r *Relay) logLoss(l loss.Loss) {
	r.log.Warn("rows may be missing from Kafka", "reason", string(l.Reason), "id", l.ID, "detail", l.String())
}

// describeLosses adds the possible losses to st and to found. A loss that another loss explains gets no problem of its
// own. For example, rows that the audit found missing after a truncation are shown as an effect of the truncation. Only
// the audit's losses can be explained, and they explain no others, so no loss can hide itself or its own cause.
func (r *Relay) describeLosses(st *status.Status, found *problemCollector) {
	open, _ := r.history.losses.openAndStored()
	for _, l := range open {
		p := status.DescribeLoss(l, r.opts.withFlags)
		st.PossibleLosses = append(st.PossibleLosses, p)
		if !slices.ContainsFunc(open, func(cause loss.Loss) bool { return cause.Explains(l) }) {
			found.addWithFlagsSet(p.ProblemWithEffects(open)) // DescribeLoss has completed the commands
		}
	}
}

// Dismiss removes the possible loss or other problem with that id, and returns a message for the operator. For a
// problem that is stored in the checkpoint, Dismiss blocks until a checkpoint without the problem is saved, or until
// ctx ends. It is safe for concurrent use.
func (r *Relay) Dismiss(ctx context.Context, id string) (string, error) {
	losses := &r.history.losses
	// The status lists the losses as soon as the leader has loaded its checkpoint, which is one save before its session
	// begins. A dismissal in between waits for the session. A standby has no stored losses, so it refuses at once.
	for !r.active() {
		if _, stored := losses.openAndStored(); len(stored) == 0 {
			return "", errors.New("nothing was dismissed: this instance is not active; run the command on the active instance")
		}
		if backoff.Sleep(ctx, 10*time.Millisecond) != nil {
			return "", errors.New("nothing was dismissed: this instance is still starting; outbox-relay status shows why")
		}
	}

	// The id may belong to another kind of problem than a possible loss. In order, these are: another problem in the
	// checkpoint, a count of dead letters or pending rows, and the audit's warning about rows that it could not check.
	if r.hasStoredProblem(id) {
		return r.dismissStoredProblem(ctx, id)
	}
	if w := r.watcherOf(id); w != nil {
		return r.dismissAfterRecount(ctx, w, id)
	}
	if s := r.currentSession(); s != nil && s.auditor != nil {
		if s.auditor.DismissUnknown(id) {
			return "dismissed " + quote.Terminal(id), nil
		}
		// The id is not that of the audit's warning. If it is the id of a whole loss, the warning ends for that loss's rows.
		// This happens before the dismissal is saved.
		if open, _ := losses.openAndStored(); open.Has(id) {
			l, _ := open.Select(id)
			s.auditor.LossDismissed(l)
		}
	}

	if !losses.dismiss(id) {
		return "", fmt.Errorf("nothing was dismissed: no possible loss has the id %q; a halt, a stall or an outage "+
			"cannot be dismissed, and an id changes when its problem gains rows, so see outbox-relay status", id)
	}

	r.saveSoon()
	for {
		// The dismissal is durable once the stored list has caught up with the current list, and no longer has the id. For a
		// part id, Has is always false, and Equal decides, because it also compares the numbers of rows. An instance that
		// stops being active clears its lists, which must not be mistaken for a save.
		if open, stored := losses.openAndStored(); r.active() && open.Equal(stored) && !stored.Has(id) {
			return "dismissed " + quote.Terminal(id), nil
		}
		if backoff.Sleep(ctx, 10*time.Millisecond) != nil {
			return "", r.dismissalNotStored()
		}
	}
}

// lossCollector exports the number of possible losses for each reason.
type lossCollector struct{ losses *lossState }

var lossesDesc = prometheus.NewDesc("outbox_relay_possible_losses",
	"Records that rows may be missing from Kafka, until they are dismissed.", []string{"reason"}, nil)

func (c *lossCollector) Describe(ch chan<- *prometheus.Desc) { ch <- lossesDesc }

func (c *lossCollector) Collect(ch chan<- prometheus.Metric) {
	counts := map[loss.Reason]float64{}
	for _, reason := range loss.Reasons {
		counts[reason] = 0
	}

	open, _ := c.losses.openAndStored()
	for _, l := range open {
		counts[l.Reason]++
	}

	for reason, n := range counts {
		ch <- prometheus.MustNewConstMetric(lossesDesc, prometheus.GaugeValue, n, string(reason))
	}
}

// mirrorLag is how much the operator is advised to publish again after a change of the Kafka cluster. A mirror may not
// have copied the latest records to the new cluster, and the relay cannot find out the mirror's real lag.
const mirrorLag = time.Hour

// clusterWatch detects that the relay publishes to another Kafka cluster than the checkpoint was saved for. The rows
// before the checkpoint may then exist only in the old cluster, so clusterWatch records a possible loss.
type clusterWatch struct {
	currentCluster func() string // returns the id of the publisher's cluster, or "" if unknown
	recordLoss     func(loss.Loss)
	canRewind      bool // false in poll mode, which has no position to rewind

	mu sync.Mutex // guards the fields below
	id string     // the id of the cluster that was seen last
	// positionTime is the commit time of the stored position or, if that is unknown, the time of the save. A rewind is
	// measured from positionTime. The loss extends to savedAt, the time of the save, because the old cluster may also have
	// rows from after the position: those of a snapshot, and those published while another topic was stalled.
	positionTime, savedAt time.Time
}

func newClusterWatch(r *Relay, c *checkpoint.Checkpoint) *clusterWatch {
	w := &clusterWatch{
		currentCluster: r.opts.Target.Cluster.ID, recordLoss: r.recordLoss,
		canRewind: !r.opts.polls(), id: c.KafkaCluster,
	}
	w.noteSaved(c)
	return w
}

// check returns the cluster id for the next checkpoint. If the cluster has changed, it first records a possible loss.
// Each save calls check before it reads the losses, so the new id is never stored without the loss. An unknown id,
// whether old or new, does not count as a change.
func (w *clusterWatch) check() string {
	w.mu.Lock()
	defer w.mu.Unlock()

	id := cmp.Or(w.currentCluster(), w.id)
	if w.id != "" && id != w.id {
		l := loss.OtherCluster(w.id, id)
		l.To = w.savedAt
		if w.canRewind {
			l.Rewind = w.positionTime.Add(-mirrorLag)
		}
		w.recordLoss(l)
	}
	w.id = id
	return id
}

// noteSaved takes the times for a future loss from c, the latest stored checkpoint.
func (w *clusterWatch) noteSaved(c *checkpoint.Checkpoint) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.positionTime, w.savedAt = cmp.Or(c.Last.CommitTime(), c.Time), c.Time
	if w.positionTime.After(w.savedAt) { // MySQL's clock is ahead of the relay's
		w.savedAt = w.positionTime
	}
}

// storedCluster returns the cluster of the checkpoint that was last loaded or saved.
func (h *history) storedCluster() string {
	if c := h.last.Load(); c != nil {
		return c.KafkaCluster
	}
	return ""
}
