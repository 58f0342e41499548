package inbox

import (
	"context"
	"log/slog"
	"testing"

	"outbox-relay/internal/testkit/kittest"
)

func TestARebalanceLeavesNoObsoleteDeadLetter(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, CreateTables)
	kittest.Exec(t, db, `INSERT INTO inbox_dead_letters (id, consumer, digest, source, event_id, topic, record_partition,
		record_offset, record_timestamp, record_headers, last_error, failed_at)
		VALUES (7, 'c', '', '', '', 't', 0, 0, 0, '[]', '', NOW())`)
	c := &Consumer{config: Config{DB: db}, log: slog.New(slog.NewTextHandler(t.Output(), nil))}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	c.deleteObsolete(ended, awkwardMessage("1"), []int64{7})
	kittest.Equal(t, kittest.Query(t, db, "SELECT COUNT(*) FROM inbox_dead_letters"), "0")
}
