package app

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/poll"
)

func TestTheRelaysEarlierDeletesAreNotBlamedOnTheApplication(t *testing.T) {
	t.Parallel()
	for _, committed := range []bool{false, true} {
		message := vanishedError(&poll.Vanished{Rows: 1, At: time.Unix(0, 5), Committed: committed}).Error()
		if strings.Contains(message, "the application deletes") == committed ||
			strings.Contains(message, "an earlier after_publish.action: delete") != committed ||
			!strings.Contains(message+" ", "--deletes-stopped=1970-01-01T00:00:01Z ") {
			t.Errorf("deleted after the commit: %t: %s", committed, message)
		}
	}
}
