package start

import (
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
)

func TestOtherServicesTopicsDoNotHideALostCheckpoint(t *testing.T) {
	const topics = 15
	for own := range topics {
		records := make([]lastRecord, topics)
		for i := range records {
			records[i].time = time.Unix(int64(i), 0)
		}
		records[own].gtid.Number = 1

		lookups := 0
		found, err := newestOwn(t.Context(), records, func(g gtid.GTID) error {
			lookups++
			if g.Number == 1 {
				return errOwnRow
			}
			return nil
		})
		if found == nil || err != nil || lookups != topics-own {
			t.Errorf("topic %d: got %v, %v after %d lookups", own, found, err, lookups)
		}
	}
}
