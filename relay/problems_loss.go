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
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// PossibleLoss is a record in /status that rows may be missing from Kafka. It stays until it is dismissed.
type PossibleLoss struct {
	loss.Loss

	Message string `json:"message"`         // what happened, and which rows may be missing
	Verify  string `json:"verify_command"`  // looks for the rows
	Dismiss string `json:"dismiss_command"` // removes this record
	// Repeat publishes the last hour of the rows again, for a Kafka mirror that lags. It is empty for other losses.
	Repeat string `json:"rewind_command,omitempty"`
	// Repair publishes the rows. It is set only if the audit has found them missing.
	Repair string `json:"repair_command,omitempty"`
}

// Warning returns the line for Status.Warnings.
func (p PossibleLoss) Warning() string {
	return fmt.Sprintf("possible loss %s: %s; %s", p.ID, p.Message, p.commands().LossSteps(false).Line())
}

// Problem returns the loss for the list of problems.
func (p PossibleLoss) Problem() problem.Problem {
	found := stored.OfLoss(p.Loss, p.commands())
	found.What = p.Message
	return found
}

func (p PossibleLoss) commands() stored.Commands {
	return stored.Commands{Rewind: p.Repeat, Find: p.Verify, Publish: p.Repair, Dismiss: p.Dismiss}
}

// DescribeLoss returns l with its commands. complete, if not nil, adds flags to them.
func DescribeLoss(l loss.Loss, complete func(string) string) PossibleLoss {
	c := stored.LossCommands(l)
	if complete != nil {
		c = c.Completed(complete)
	}
	p := PossibleLoss{Loss: l, Message: quote.Terminal(l.String()), Verify: c.Find, Repeat: c.Rewind, Dismiss: c.Dismiss}
	if c.Publish != "" { // released with the flags of the run before --repair
		p.Repair = p.Verify + " --repair"
	}
	return p
}

// lossState is a process's view of the possible losses. Safe for concurrent use.
type lossState struct {
	mu      sync.Mutex
	open    loss.List // what the next checkpoint holds
	stored  loss.List // what the store holds; nil unless this instance is the leader
	unsaved loss.List // the part of open that must outlive the session, because no checkpoint has it yet
}

// add records l and returns the loss that now covers it, if that is new or has grown.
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

// setLoaded takes over the losses of a checkpoint, or none when the instance stops being the leader.
func (s *lossState) setLoaded(stored loss.List) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open, s.stored = stored, stored
	for _, l := range s.unsaved {
		s.open = s.open.Add(l, l.To)
	}
}

func (s *lossState) setSaved(stored loss.List) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored = stored
	if stored.Equal(s.open) {
		s.unsaved = nil
	}
}

// dismiss removes a loss, or a part of one, from the next checkpoint, and reports whether there was one.
func (s *lossState) dismiss(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if narrowed, ok := loss.WithoutPart(s.open, id); ok {
		s.open = narrowed
		return true
	}

	dismissalIsBeingStored := s.stored.Has(id) && s.unsaved == nil
	found := s.open.Has(id) || dismissalIsBeingStored
	s.open = s.open.Without(id)
	return found
}

func (s *lossState) openAndStored() (open, stored loss.List) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open, s.stored
}

// recordLoss records a possible loss. Every checkpoint that is built afterwards holds it. Safe for concurrent use.
func (r *Relay) recordLoss(l loss.Loss) {
	if s := r.currentSession(); s != nil {
		l = s.extendToUnauditedRows(l)
	}
	if changed, ok := r.history.losses.add(l); ok {
		r.logLoss(changed)
		r.saveSoon()
	}
}

// extendToUnauditedRows widens a loss of binlogs to the rows that the audit has not read back. Those were in the same binlogs,
// so the audit can no longer notice that Kafka has lost them.
func (s *session) extendToUnauditedRows(l loss.Loss) loss.Loss {
	if s.auditor == nil || !l.OfBinlogs() {
		return l
	}
	audit := s.auditor.Status()
	if through := cmp.Or(audit.Through, audit.Since); !through.IsZero() && through.Before(l.From) {
		l.From = through
	}
	return l
}

// extendHaltLoss gives a halt the period, and so the id, of the possible loss that a skip would record. It leaves the
// source's error alone: a retry may return the same one, while the status reads it through the previous halt.
func (r *Relay) extendHaltLoss(h *HaltError) {
	unread := h.unread()
	if s := r.currentSession(); unread != nil && s != nil {
		h.widened = new(s.extendToUnauditedRows(*unread))
	}
}

func (r *Relay) logLoss(l loss.Loss) {
	r.log.Warn("rows may be missing from Kafka", "reason", string(l.Reason), "id", l.ID, "detail", l.String())
}

// describeLosses adds the possible losses to st.
func (r *Relay) describeLosses(st *Status, found *problemCollector) {
	open, _ := r.history.losses.openAndStored()
	for _, l := range open {
		p := DescribeLoss(l, r.o.CompleteAdvice)
		st.PossibleLosses, st.Warnings = append(st.PossibleLosses, p), append(st.Warnings, p.Warning())
		if !slices.ContainsFunc(open, func(cause loss.Loss) bool { return cause.Explains(l) }) {
			found.addWithFlagsSet(p.problemWithEffects(open))
		}
	}
}

// problemWithEffects is Problem with those of the open losses that p explains.
func (p PossibleLoss) problemWithEffects(open loss.List) problem.Problem {
	found := p.Problem()
	for _, l := range open {
		if p.Explains(l) {
			found.Effects = append(found.Effects, quote.Terminal(l.Detail))
			found.Includes = []problem.Code{problem.PossibleLoss}
			found.Rows.Count += stored.OfLoss(l, stored.Commands{}).Rows.Count
		}
	}
	return found
}

// Dismisser is a relay whose possible losses can be dismissed. *Relay implements it.
type Dismisser interface {
	Dismiss(ctx context.Context, id string) (string, error)
}

// Dismiss removes the possible loss or the other stored problem with that id. It blocks until the checkpoint no longer
// holds it, or until ctx ends. Safe for concurrent use.
func (r *Relay) Dismiss(ctx context.Context, id string) (string, error) {
	losses := &r.history.losses
	if !r.active() {
		return "", errors.New("nothing was dismissed: this instance is not active; run the command on the active instance")
	}
	if r.hasStoredProblem(id) {
		return r.dismissStoredProblem(ctx, id)
	}
	if c := r.recounterFor(id); c != nil {
		return r.dismissAfterRecount(ctx, c, id)
	}
	if audit := r.unknownRows(); audit != nil {
		if audit.DismissUnknown(id) {
			return "dismissed " + quote.Terminal(id), nil
		}
		if open, _ := losses.openAndStored(); open.Has(id) {
			l, _ := open.Select(id)
			audit.LossDismissed(l)
		}
	}
	if !losses.dismiss(id) {
		return "", fmt.Errorf("nothing was dismissed: no possible loss has the id %q; a halt, a stall or an outage "+
			"cannot be dismissed, and an id changes when its problem gains rows, so see outbox-relay status", id)
	}
	r.saveSoon()
	for {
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

// mirrorLag is how far the advised rewind goes back after a change of cluster. The relay cannot know a mirror's lag.
const mirrorLag = time.Hour

// clusterWatch notices that the sink publishes to another Kafka cluster than the checkpoint names.
type clusterWatch struct {
	currentCluster func() string // may be nil
	recordLoss     func(loss.Loss)
	canRewind      bool // the input has a position

	mu sync.Mutex
	id string
	// positionTime is the commit time of the position, or a later time. Rows up to saved may have gone to that cluster too:
	// those of a snapshot, and those that a stalled topic does not hold back.
	positionTime, savedAt time.Time
}

func newClusterWatch(r *Relay, c *checkpoint.Checkpoint) *clusterWatch {
	w := &clusterWatch{currentCluster: r.o.KafkaCluster, recordLoss: r.recordLoss, canRewind: r.o.OpenPoller == nil, id: c.KafkaCluster}
	w.noteSaved(c)
	return w
}

// check returns the cluster for the next checkpoint, after it has recorded a change as a possible loss.
func (w *clusterWatch) check() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.currentCluster == nil {
		return w.id
	}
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

// noteSaved notes a checkpoint that was saved.
func (w *clusterWatch) noteSaved(c *checkpoint.Checkpoint) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.positionTime, w.savedAt = cmp.Or(c.Last.CommitTime(), c.Time), c.Time
	if w.positionTime.After(w.savedAt) { // the server's clock is ahead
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
