package inbox

import (
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/pinned"
)

// The inbox's tables have these hashes from earlier releases. With another mark, for example, a discarded event that is
// delivered again would count as a correction, and would be applied.

// awkwardText has a quote, invalid UTF-8, and an emoji that is newer than Unicode 15.
const awkwardText = "é\"\xff\U0001FAE9"

func awkwardMessage(id string) *Message {
	return &Message{
		Source: "source " + awkwardText, ID: id, Type: "type " + awkwardText,
		ConsumerMessage: &sarama.ConsumerMessage{
			Topic: "orders", Partition: 1, Offset: 2, Timestamp: time.UnixMilli(3),
			Key: []byte("key " + awkwardText), Value: []byte("value " + awkwardText),
		},
	}
}

func TestHashesOfDeadLettersArePinned(t *testing.T) {
	t.Parallel()
	digests := []string{digest(awkwardMessage(awkwardText)), digest(awkwardMessage("")), subjectDigest(awkwardText)}
	pinned.JSON(t, digests, `[
		"7e85465fa01734dbe5f8e4f9f29e119fc778542b0d2223c161b2843e5bc4613c",
		"004c3e41a6c06db02a6881cba2106d7b5ecbf3257482f37da05883853c718c75",
		"9307d6eb517b7c46a1e939dd1efcad8cf5706d4e24ef8edeb7e7b2b23bec9c07"
	]`)
}

func TestHashesInADiscardMarkArePinned(t *testing.T) {
	t.Parallel()
	mark, _ := new(Consumer).discardMark(awkwardMessage(awkwardText))
	pinned.JSON(t, strings.Fields(mark), `[
		"discarded", "6fe5b85726340c65a8ee220bed3150107657037011a27dafe08ea664efe6b300",
		"140f9d604d4eaeb9868574cbbfc11c36aa56fa3ef88077044fe35c2be0412496"
	]`)
}

func TestHashInTheLockNameIsPinned(t *testing.T) {
	t.Parallel()
	c := &Consumer{config: Config{Name: awkwardText, DeadLetterTopic: "dead"}}
	pinned.JSON(t, c.lockName(), `"inbox:fa7ba8bbbc0d84d8ad248f6d2c3bd9004b9a7171"`)
}
