package conn

import (
	"fmt"
	"strings"

	"github.com/IBM/sarama"
)

// CodeError is a broker's error code, with words also for the codes that sarama calls unknown.
type CodeError sarama.KError

// Error describes the code.
func (e CodeError) Error() string {
	switch e {
	case 90:
		return "another instance has taken over, or the transaction timed out (PRODUCER_FENCED)"
	case 100:
		return "the broker does not know the topic's id, so the topic is new or was deleted (UNKNOWN_TOPIC_ID)"
	case 103:
		return "the broker has another id for the topic, so the topic was created again (INCONSISTENT_TOPIC_ID)"
	case 105:
		return "the coordinator does not know this id (TRANSACTIONAL_ID_NOT_FOUND)"
	}
	text := e.Unwrap().Error()
	if strings.HasPrefix(text, "Unknown error") {
		return fmt.Sprintf("Kafka error code %d", int16(e))
	}
	return text
}

// Unwrap returns the code as a sarama.KError.
func (e CodeError) Unwrap() error { return sarama.KError(e) }
