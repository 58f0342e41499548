package sweep

import (
	"testing"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	golden.Check(t, "75 Leftover rows", func(s *golden.Section) {
		sweeper := New(Options{})
		sweeper.cleanedThrough = func(catalog.TableName) time.Time { return golden.Began }
		name := catalog.TableName{Schema: "shop", Name: "outbox"}

		sweeper.tables[name] = tableState{leftovers: verify.RemainingRows{Count: 400, Example: "id 1042 (missing)"}}
		s.Problems("Rows that are due to be deleted are missing from Kafka", sweeper.Problems)
		sweeper.tables[name] = tableState{
			leftovers: verify.RemainingRows{Count: 400, Example: "id 1042 (missing)", AbsentTopic: golden.Topic},
		}
		s.Problems("Their topic no longer exists", sweeper.Problems)
		s.Wording("internal/poll", "Stale")
	})
}
