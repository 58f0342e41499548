package relay

import (
	"log/slog"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
)

func TestAnOverlapWithoutRowsLogsNoDuplicates(t *testing.T) {
	t.Parallel()
	for rows, want := range map[int64]string{0: `end of the snapshot"`, 2: `may have been published twice" rows=2`} {
		var log strings.Builder
		o := &overlap{log: slog.New(slog.NewTextHandler(&log, nil)), unread: new(gtid.Set), rows: rows}
		if o.advance(nil) != nil || !strings.HasSuffix(log.String(), want+"\n") {
			t.Errorf("%d rows: the log is %q", rows, log.String())
		}
	}
}
