package sweep

import (
	"context"
	"testing"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

// A skip ends the session. The next round may be minutes away, and status must not be clear until then.
func TestListedRowsOutliveARun(t *testing.T) {
	s, name := New(Options{}), catalog.TableName{Schema: "a", Name: "b"}
	unsettled := func(catalog.TableName) time.Time { return time.Time{} }
	s.setCleanedThrough(unsettled)
	s.storeUnlessRecounted(name, tableState{leftovers: verify.RemainingRows{Count: 5}}, 0)
	s.setCleanedThrough(nil)
	if _, _, known := s.Leftovers(name); known || len(s.Problems()) > 0 {
		t.Errorf("an instance that does not sweep lists %v", s.Problems())
	}
	s.setCleanedThrough(unsettled)
	if rows, _, _ := s.Leftovers(name); rows != 5 || len(s.Problems()) != 1 {
		t.Errorf("the next run counts %d rows, and lists %v", rows, s.Problems())
	}
}

// fix deletes the rows and has them recounted, while a round still compares them.
func TestARoundDoesNotListRowsAgainAfterARecount(t *testing.T) {
	for recounted, want := range map[bool]int64{false: 5, true: 0} {
		s := New(Options{OpenRows: func(context.Context) (*outboxread.Reader, error) { return new(outboxread.Reader), nil }})
		s.setCleanedThrough(func(catalog.TableName) time.Time { return time.Now() })
		name, compared := catalog.TableName{Schema: "a", Name: "b"}, tableState{leftovers: verify.RemainingRows{Count: 5}}
		if recounted {
			s.Recount(t.Context())
		}

		s.storeOrProbeAgain(name, &compared, 0, func() error {
			compared.recordProbe(nil)
			return nil
		})
		if rows, _, known := s.Leftovers(name); rows != want || !known {
			t.Errorf("recounted %v: it lists %d rows, known %v", recounted, rows, known)
		}
	}
}
