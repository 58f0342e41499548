package fix

import (
	"testing"
	"time"

	"outbox-relay/internal/command/verify"
	"outbox-relay/internal/support/loss"
)

func TestWhatEndsAPossibleLoss(t *testing.T) {
	for name, c := range map[string]struct {
		reason     loss.Reason
		row        verify.Status
		incomplete bool
		named      bool
		request    Request

		did    string
		closed bool
	}{
		"a delivered row": {reason: loss.Purged, did: "dismiss", closed: true},
		"a missing row":   {reason: loss.Purged, row: verify.Missing, did: "publish 7, dismiss", closed: true},
		"a dry run":       {reason: loss.Purged, row: verify.Missing, request: Request{DryRun: true}},
		"an unknown row":  {reason: loss.Purged, row: verify.Unknown},
		"a different row": {reason: loss.Purged, row: verify.Different},
		"a different row, by id": {
			reason: loss.Purged, row: verify.Different, named: true, did: "publish 7, dismiss", closed: true,
		},
		"deleted rows": {reason: loss.Purged, row: verify.Missing, incomplete: true, did: "publish 7"},
		"deleted rows, given up": {
			reason: loss.Purged, row: verify.Missing, incomplete: true, named: true, request: Request{GiveUp: true},
			did: "publish 7, dismiss, gave up", closed: true,
		},
		"rows left out on purpose": {reason: loss.StartLatest, row: verify.Missing},
		"rows left out on purpose, by id": {
			reason: loss.StartLatest, row: verify.Missing, named: true, did: "publish 7, dismiss", closed: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{rows: []verify.Finding{{Table: "app.o", ID: "7", Status: c.row}}, incomplete: c.incomplete}
			w.stored.Losses = loss.List{}.Add(loss.Loss{Reason: c.reason}, time.Now())
			if c.named {
				c.request.ID = w.stored.Losses[0].ID
			}
			if did, closed := w.run(t, c.request); did != c.did || closed != c.closed {
				t.Errorf("it did %q (closed: %t), want %q (%t); it said:\n%s", did, closed, c.did, c.closed, &w.said)
			}
		})
	}
}
