package checkpoint_test

import (
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// Kafka acknowledges transaction 12 before 11. The position passes neither until it can pass both.
func Example() {
	const server = "11111111-2222-3333-4444-555555555555"
	uuid, err := gtid.ParseUUID(server)
	if err != nil {
		panic(err)
	}
	start, err := gtid.ParseSet(server + ":1-10")
	if err != nil {
		panic(err)
	}

	tracker := checkpoint.NewTracker(start)
	publish := func(number int64) uint64 {
		seq := tracker.Begin(checkpoint.Transaction{Ranges: []gtid.Range{{UUID: uuid, First: number, Last: number}}})
		tracker.Published(seq, 1)
		tracker.Close(seq)
		return seq
	}
	first, second := publish(11), publish(12)

	tracker.Acked([]uint64{second})
	fmt.Println(tracker.Position().Set)
	tracker.Acked([]uint64{first})
	fmt.Println(tracker.Position().Set)
	// Output:
	// 11111111-2222-3333-4444-555555555555:1-10
	// 11111111-2222-3333-4444-555555555555:1-12
}
