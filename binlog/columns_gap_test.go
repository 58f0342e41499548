//tier:long

package binlog_test

import (
	"bytes"
	"regexp"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/testkit/sandbox"
)

func TestARestartAfterASkippedPurgeWithoutGTIDsLoadsTheColumns(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLNoGTIDs.Options())
	createApp(t, m)
	f := followFrom(t, m, "latest")
	f.options.Columns, f.options.SkipGap = columnsAt(t, m, f.options.Start), true
	insertKeys(t, m, "purged")
	onServer(t, m, "FLUSH BINARY LOGS")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	insertKeys(t, m, "a")
	f.start(m).awaitKeys("a")
	f.park()
	stored, err := f.reader.Columns(f.options.Start)
	sandbox.Require(t, err)
	since := regexp.MustCompile(`"since":"(.*?)"`).FindSubmatch(stored)[1]
	if _, err := gtid.Parse(string(since)); err != nil {
		t.Errorf("the stored end of the gap is not a valid position: %v", err)
	}

	keys := []string{"a"}
	for _, form := range []string{string(since), f.options.Place.File + ":3+"} { // the second is an earlier release's
		f.options.Columns = bytes.Replace(stored, since, []byte(form), 1)
		keys = append(keys, "later")
		insertKeys(t, m, "later")
		f.start(m).awaitKeys(keys...)
		f.park()
	}
}
