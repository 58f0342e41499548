package admin

import "strconv"

// TopicLimitError is the rejection of a record that a higher max.message.bytes would end.
type TopicLimitError struct{ Err error }

func (e TopicLimitError) Error() string { return e.Err.Error() }

func (e TopicLimitError) Unwrap() error { return e.Err }

// AllowSize returns the command that lets a topic take a record of so many bytes. Compression is not counted on.
func (c Commands) AllowSize(topic string, size int) string {
	return c.AlterTopic(topic, "max.message.bytes="+strconv.Itoa((size>>20+1)<<20))
}
