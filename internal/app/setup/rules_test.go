package setup

import (
	"strings"
	"testing"
)

func TestRunIDIsAUUIDOfVersion7(t *testing.T) {
	t.Parallel()
	id := runID()
	if len(id) != 36 || id[14] != '7' || !strings.ContainsRune("89ab", rune(id[19])) || id[:8] < "01900000" ||
		id != runID() {
		t.Errorf("run id %s, then %s", id, runID())
	}
}
