package relay

import (
	"context"
	"errors"
	"fmt"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/support/quote"
)

// Retry tries the poison row of the current halt again, as a restart would. It gives up nothing: if Kafka still
// rejects the row, the relay halts again. position must be the one that the halt names. granted, which may be nil,
// lets the relay pass rows that fix has repaired. Safe for concurrent use.
func (r *Relay) Retry(ctx context.Context, position string, granted *permit.Permit) (string, error) {
	if err := r.CanRestart(ctx); err != nil {
		return "", fmt.Errorf("nothing was tried: %w", err)
	}
	req, err := r.halts.requestRetry(position, granted)
	if err != nil {
		return "", err
	}
	if !req.await(ctx) {
		return "", errors.New("the row will be tried again once earlier records are published")
	}
	if req.err != nil {
		return "", req.err
	}
	return "trying " + quote.Terminal(position) + " again", nil
}

// requestRetry ends the halted session in the same way as a skip. Without a permit, its plan discards nothing.
func (s *haltState) requestRetry(position string, granted *permit.Permit) (*skipRequest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch h := s.current; {
	case s.skip != nil && s.skip.plan.isRetry && s.skip.plan.permit == granted:
		return s.skip, nil
	case s.skip != nil:
		return nil, errors.New("nothing was tried: a skip is still being saved; see outbox-relay status")
	case h == nil || h.Poison == nil || h.Poison.Position != position || s.opts.exitsOn(h):
		return nil, fmt.Errorf("nothing was tried: this instance is not halted at row %q; see outbox-relay status", position)
	}
	const deadLetter = false
	return s.setPendingSkipLocked(skipPlan{isRetry: true, permit: granted}, deadLetter), nil
}
