package deadletter

import (
	"testing"

	"outbox-relay/internal/kafka/publisher"
)

func TestWhichStoredStatesHaveDiscards(t *testing.T) {
	t.Parallel()
	for note, want := range map[string]bool{
		``:                                 false,
		`{"published_ahead":{"orders":7}}`: false,
		`{"discarded":[0]}`:                true,
		`{"unpublishable_before":1}`:       true,
		`{"discarded_runs":{"too_large":"AAMA/P8DqQIBAAD//w=="}}`: true,
	} {
		p, err := NewProgress(Options{}, map[int32]publisher.Place{0: {Offset: 3}, 1: {Offset: 3, Note: note}})
		if err != nil {
			t.Fatal(err)
		}
		if p.HasDiscards() != want {
			t.Errorf("%s has discards: %t, want %t", note, !want, want)
		}
	}
}
