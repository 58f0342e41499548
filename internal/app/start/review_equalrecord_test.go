package start

import (
	"testing"

	"outbox-relay/router"
)

func TestAnEqualRecordFromTheSnapshotOfAnotherTableDoesNotCount(t *testing.T) {
	rec := &router.Record{Topic: "orders", Key: []byte("k"), Value: []byte("{}")}
	for position, want := range map[string]bool{
		"snapshot:t.fa:1#0":     true,
		"snapshot:t.fa:1,a#0":   true, // the primary key has changed since
		"binlog.000002:4711#0":  true,
		"snapshot:t.fa3:1#0":    false,
		"snapshot:t.f:1#0":      false,
		"snapshot:other.fa:1#0": false,
	} {
		records := []lastRecord{{position: position, content: contentOf(rec.Topic, "", rec.Key, rec.Value)}}
		if got := findEqual(records, rec, "snapshot:t.fa:1", nil) != nil; got != want {
			t.Errorf("the record at %s counts: %t, want %t", position, got, want)
		}
	}
}
