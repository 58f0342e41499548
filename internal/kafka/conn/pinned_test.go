package conn

import (
	"testing"
)

func TestPinnedTopicIDsAndOffsets(t *testing.T) {
	t.Parallel()
	const (
		ids     = "e5c56994 65d29b32 e52ffdee=59405ebc"
		offsets = "65d29b32:0=7 e52ffdee:11=lfls"
	)

	var written TopicIDs
	written.Wrote("cluster", "orders", "id-1")
	written.Wrote("cluster", "payments", "")
	written.Reached(KeyOf("payments", 0), 7)
	written.Reached(KeyOf("orders", 37), 1_000_000)
	if written.State() != ids || written.Offsets() != offsets {
		t.Errorf("the stored forms are %q and %q, want %q and %q", written.State(), written.Offsets(), ids, offsets)
	}

	var loaded TopicIDs
	loaded.Load(ids)
	loaded.LoadOffsets(offsets)
	if loaded.Replaced("cluster", "orders", "id-1") || !loaded.Replaced("cluster", "orders", "id-2") {
		t.Error("the stored id of the topic is not recognized")
	}
	if got, want := loaded.Bound("cluster", KeyOf("orders", 37)), int64(1_000_000); got != want {
		t.Errorf("the loaded offset is %v, want %v", got, want)
	}
}
