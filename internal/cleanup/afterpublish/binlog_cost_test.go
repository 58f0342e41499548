package afterpublish

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/table/outbox"
)

func TestMinimalRowImageIsOfferedForLargeRowsWhereItIsAllowed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		action        outbox.Action
		size          int
		version, want string
		offered       bool
	}{
		{outbox.Mark, 4000, "8.4.2", "twice, which adds about 8.0 kB", true},
		{outbox.Mark, 500, "11.8.2-MariaDB", "1.0 kB", true},
		{outbox.Mark, 4000, "8.0.31-google", "8.0 kB", false},
		{outbox.Mark, 200, "8.4.2", "0.4 kB", false},
		{outbox.Delete, 4000, "8.4.2", "deleting a row writes it to the binlog again, which adds about 4.0 kB", true},
		{outbox.Delete, 360, "8.4.2", "0.4 kB", true},
		{outbox.Delete, 4000, "8.0.31-google", "4.0 kB", false},
		{outbox.Delete, 40, "8.4.2", "0.1 kB", false},
	} {
		got := costText(c.action, c.size, c.version)
		if !strings.Contains(got, c.want) || strings.Contains(got, "minimal_row_image") != c.offered {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestOnlyAFullCountSavesTheReadAfterAWrite(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		deletes   bool
		changed   int
		sinceRead time.Duration
		want      bool
	}{
		"all deleted":                   {true, 5, time.Hour, true},
		"an edited row is left":         {true, 4, 0, false},
		"all marked":                    {false, 5, time.Hour, false},
		"all marked, just after a read": {false, 5, 0, true},
		"a row is not marked":           {false, 4, 0, false},
	} {
		if got := (groupWrite{deletes: c.deletes}).isConfirmedByCount(c.changed, 5, c.sinceRead); got != c.want {
			t.Errorf("%s: the count is proof: %v", name, got)
		}
	}
}
