package loss_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
)

func TestAnOpenLossNamesNoEndAndKeepsItsID(t *testing.T) {
	from := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	l := loss.Loss{Reason: loss.Unlogged, Detail: "off", From: from, Open: true}
	first := loss.List{}.Add(l, from.Add(time.Minute))
	if text := first[0].String(); !strings.Contains(text, "committed since 2026-03-01T10:00:00Z may") {
		t.Errorf("it reads %q", text)
	}
	if first[0].EndedBefore(from.Add(time.Hour)) {
		t.Error("it has ended")
	}
	if again := first.Add(l, from.Add(time.Hour)); !again.Equal(first) {
		t.Errorf("reported again, it becomes %v", again)
	}
}
