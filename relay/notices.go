package relay

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/updated"
)

// notices keeps one of the checkpoint's lists of unpublished rows during a session. What it has not stored, the next
// session finds again. Safe for concurrent use.
type notices struct {
	maxIDs int

	mu     sync.Mutex
	merged updated.List
	recent []updated.Finding // merged in batches, since that copies the list
}

// note records rows, before any checkpoint can pass them.
func (n *notices) note(found ...updated.Finding) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.recent = append(n.recent, found...)
	if len(n.recent) >= updated.MaxRows {
		n.merge()
	}
}

// merge needs mu.
func (n *notices) merge() {
	if len(n.recent) > 0 {
		n.merged = n.merged.WithAtMost(n.maxIDs, n.recent, time.Now())
		n.recent = nil
	}
}

// list returns what the next checkpoint holds. n may be nil.
func (n *notices) list() updated.List {
	if n == nil {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.merge()
	return n.merged
}

func (n *notices) dismiss(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.merged, _ = n.merged.Without(id)
}

// storedNotices returns the updated and the skipped rows that commands find in the checkpoint.
func (h *history) storedNotices() (updates, skipped updated.List) {
	if c := h.last.Load(); c != nil {
		return c.Updated, c.Skipped
	}
	return nil, nil
}

// hasNotice reports whether the stored checkpoint has updated or skipped rows that id would dismiss.
func (r *Relay) hasNotice(id string) bool {
	updates, skipped := r.history.storedNotices()
	_, isUpdate := updates.Without(id)
	_, isSkipped := skipped.Without(id)
	return isUpdate || isSkipped || namedIn(r.history.last.Load()).has(id) || r.hasStrays(id)
}

// dismissNotice is Dismiss for the id of updated or skipped rows.
func (r *Relay) dismissNotice(ctx context.Context, id string) (string, error) {
	for r.hasNotice(id) {
		if s := r.currentSession(); s != nil {
			s.saver.updates.dismiss(id)
			s.saver.dropped.dismiss(id)
			s.saver.updates.filled.dismiss(id)
			s.saver.incidents.dismiss(id)
			s.dismissStrays(id)
		}
		r.saveSoon()
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return "", r.dismissalNotStored()
		}
	}
	return "dismissed " + quote.Terminal(id), nil
}

func (r *Relay) dismissalNotStored() error {
	return errors.New("the dismissal is not stored yet, so a restart would forget it: " +
		cmp.Or(r.Status().Checkpoint.Error, "the save has not finished"))
}
