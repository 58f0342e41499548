package verify

import (
	"testing"
	"time"

	"github.com/IBM/sarama"
)

func TestAnEntryKeepsItsRecordsTimestamp(t *testing.T) {
	t.Parallel()
	at := time.UnixMilli(1_700_000_000_123).UTC()
	for kind, m := range map[string]*sarama.ConsumerMessage{
		CreateTime:    {Partition: 2, Offset: 7, Timestamp: at},
		LogAppendTime: {Partition: 2, Offset: 7, Timestamp: at, BlockTimestamp: at},
	} {
		stored, read := entry{at: locateRecord(1, m)}, entry{}
		read.decode(stored.encode(nil))
		if got := *read.at.inTopic("orders"); got != (Location{"orders", 2, 7, at, kind}) {
			t.Errorf("%s: %#v", kind, got)
		}
	}
}
