package deadletter

import (
	"encoding/json"
	"slices"
	"testing"

	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedNote(t *testing.T) {
	t.Parallel()
	// The output of DEFLATE may differ between versions of Go, so the sets of offsets are tested separately.
	note := pinned.Filled[partitionState]()
	note.DiscardedRuns, note.Repaired = nil, nil
	pinned.JSON(t, note, `
		{"published_ahead":{"s1":2},"unpublishable_before":3,"discarded":[4],"published_receipt":{"from":8,"sum":9,
		"spent":10},"discarded_receipt":{"from":11,"sum":12,"spent":13}}`)
	pinned.JSON(t, []any{partitionState{}, setChecksum{}}, `[{},{"from":0,"sum":0}]`)
}

func TestPinnedOffsetSets(t *testing.T) {
	t.Parallel()
	// Go 1.26 wrote this.
	const stored = `{"discarded_runs":{"too_large":"AAMA/P8DqQIBAAD//w=="},"repaired":"AAUA+v8BAe6iBAEAAP//"}`
	text := []byte(stored)
	for _, writer := range []string{"Go 1.26", "this build"} {
		var note partitionState
		err := json.Unmarshal(text, &note)
		if err != nil || !slices.Equal(note.DiscardedRuns["too_large"], offsetSet{3, 300}) ||
			!slices.Equal(note.Repaired, offsetSet{1, 2, 70_000}) {
			t.Fatalf("the note of %s was read as %+v, %v", writer, note, err)
		}
		if text, err = json.Marshal(note); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPinnedGroup(t *testing.T) {
	t.Parallel()
	if got, want := Group("orders"), "outbox-relay.orders.redrive"; got != want {
		t.Errorf("the consumer group is %v, want %v", got, want)
	}
}
