package fix

import (
	"strings"
	"testing"

	"outbox-relay/internal/status"
)

func TestTheRepairOfOneTopicSaysHowManyStayStalled(t *testing.T) {
	t.Parallel()
	for topics, want := range map[int]string{0: "", 1: "", 2: "1 other topic stays", 500: "499 other topics stay"} {
		var st status.Status
		if topics > 0 {
			st.Stall = &status.Stall{Topics: make([]status.StalledTopic, topics)}
		}
		if got := otherStallsNote(&st, "a"); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%d stalled topics: the note is %q, want %q in it", topics, got, want)
		}
	}
}
