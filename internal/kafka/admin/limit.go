package admin

import (
	"strconv"

	"outbox-relay/internal/problem"
)

// TopicLimitError is the rejection of a record that a higher max.message.bytes would end.
type TopicLimitError struct {
	Err error
	// FitsWithGzip is set if the record was not compressed, and gzip would bring it within the limit.
	FitsWithGzip bool
}

func (e TopicLimitError) Error() string {
	if e.FitsWithGzip {
		return e.Err.Error() + "; the record would fit with kafka.compression: gzip"
	}
	return e.Err.Error()
}

func (e TopicLimitError) Unwrap() error { return e.Err }

// UseGzip is the step that makes room for large records without a change to their topic. It names gzip because that is
// the only codec that KafkaJS, kafka-python and aiokafka all read without an extra package.
var UseGzip = problem.Do("set kafka.compression to gzip, which consumers read without an extra package, and restart").
	Restarting()

// AllowSize returns the command that lets a topic take a record of so many bytes. Compression is not counted on.
func (c Commands) AllowSize(topic string, size int) string {
	return c.AlterTopic(topic, "max.message.bytes="+strconv.Itoa((size>>20+1)<<20))
}
