package deadletter

import (
	"testing"
	"time"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/pinned"
	"outbox-relay/router"
)

// Redrive stores sums of these digests in its consumer group. U+1FAE9 is newer than Unicode 15.
func TestHashOfADeadLetterIsPinned(t *testing.T) {
	t.Parallel()
	const text = "é\"\xff\U0001FAE9"
	var digests []digest
	for _, rec := range []*router.Record{
		{},
		{Key: []byte(text), Value: []byte(text)},
		{Value: []byte{}, Headers: []router.Header{{Key: text, Value: []byte(text)}, {Key: "null"}}},
	} {
		digests = append(digests, digestOf(publisher.Letter{Partition: 1, Offset: 2, Time: time.UnixMilli(3), Record: rec}))
	}
	pinned.JSON(t, digests, `[10937270647676588295,10055152401283597024,9798448167739665546]`)
}
