//tier:long

package verify_test

import (
	"strings"
	"testing"
)

func TestTraceMentionsDeletedRowsOnlyIfItFindsNone(t *testing.T) {
	t.Parallel()
	const note = "rows that after_publish has deleted"
	s := newSystem(t, setup{source: ", mode: poll", rule: defaultRule + ", after_publish: {action: mark, retention: 1d}"})
	s.sql("ALTER TABLE outbox ADD published_at DATETIME(6)")
	s.insert(1, "a")
	s.relay()
	out, _ := s.run(0, "trace", "1")
	if strings.Contains(out, note) {
		t.Errorf("trace has found the row, but prints:\n%s", out)
	}
	s.prints(1, note, "trace", "2")
}
