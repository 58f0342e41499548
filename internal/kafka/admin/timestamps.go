package admin

import (
	"math"
	"strconv"
)

// The settings of a topic that limit the timestamps of its records.
const (
	TimestampBefore = "message.timestamp.before.max.ms"
	TimestampAfter  = "message.timestamp.after.max.ms"
	// TimestampDifference is the only limit before Kafka 3.6, a fallback for the other two until 3.9, and gone in 4.0.
	TimestampDifference = "message.timestamp.difference.max.ms"
)

// TimestampSetting returns the setting that is in force for TimestampBefore or TimestampAfter. As in the broker,
// TimestampDifference applies only while the newer setting is absent or has its default, the largest int64.
func TimestampSetting(config map[string]string, name string) string {
	if value := config[name]; value == "" || value == strconv.FormatInt(math.MaxInt64, 10) {
		return TimestampDifference
	}
	return name
}
