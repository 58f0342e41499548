package inbox

import (
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedFailureHeader(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, map[string]failure{failureHeader: pinned.Filled[failure]()}, `
		{"inbox-failure":{"consumer":"s1","topic":"s2","partition":3,"offset":4,"timestamp":5,"failed_at":6,
		"error":"s7"}}`)
	pinned.JSON(t, failure{}, `
		{"consumer":"","topic":"","partition":0,"offset":0,"timestamp":0,"failed_at":0,"error":""}`)
}

// The column record_headers has the JSON of Sarama's type, so a new release of Sarama could change it.
func TestPinnedStoredHeaders(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[Message]().Headers, `[{"Key":"AQ==","Value":"Ag=="}]`)
	pinned.JSON(t, []*sarama.RecordHeader{{Key: []byte("null")}, {Key: []byte("empty"), Value: []byte{}}}, `
		[{"Key":"bnVsbA==","Value":null},{"Key":"ZW1wdHk=","Value":""}]`)
	pinned.JSON(t, sarama.ConsumerMessage{}.Headers, `null`)
}

func TestPinnedRedriveGroup(t *testing.T) {
	t.Parallel()
	c := Consumer{config: Config{Name: "billing"}}
	if got, want := c.redriveGroup(), "billing.redrive"; got != want {
		t.Errorf("the consumer group is %v, want %v", got, want)
	}
}
