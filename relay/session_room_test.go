package relay_test

import (
	"context"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/sink"
	"outbox-relay/relay"
)

// flushSink takes nothing and has nothing.
type flushSink struct{ sink.Sink }

func (flushSink) Flush() {}

func TestRoomIsSeenWhenAcknowledgementsRaceWithTheEndOfATransaction(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const patience = 20 * time.Second // for each transaction, because the machine decides how long all of them take
	stuck := time.AfterFunc(patience, cancel)
	defer stuck.Stop()
	room := relay.NewRoom(1, flushSink{})
	acks := make(chan uint64)
	defer close(acks)
	go func() { // ends with the test
		for seq := range acks {
			room.Acked([]uint64{seq})
		}
	}()
	for n := int64(1); n <= 200_000; n++ {
		stuck.Reset(patience)
		seq, err := room.Begin(ctx, gtid.Range{UUID: gtid.UUID{1}, First: n, Last: n})
		if err != nil {
			t.Fatalf("nothing is in flight and transaction %d finds no room: %v", n, err)
		}
		acks <- seq
		room.Close(seq)
	}
}
