package relay

import (
	"strings"
	"testing"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
)

func TestAHaltSpellsABinaryIDAsTheCommandsDo(t *testing.T) {
	h := &HaltError{Poison: &poison.Poison{Table: "app.o", ID: strings.Repeat("\xfe", 16)}}

	const want = "fefefefe-fefe-fefe-fefe-fefefefefefe"
	if got := h.status(); got.ID != want || !strings.Contains(got.Message, want) {
		t.Errorf("got %+v", got)
	}
}

func TestTheLogOfAHaltOffersToPublishTheRowBeforeDroppingIt(t *testing.T) {
	for reason, want := range map[string]string{
		"invalid_headers": "or correct the row in its table unless it was deleted, and run: outbox-relay fix ",
		"too_large":       "after you have changed the topic or corrected the row, try again with: outbox-relay fix ",
	} {
		h := &HaltError{Poison: &poison.Poison{Reason: reason, Table: "app.o", ID: "7"}, relay: &Relay{}, command: "skip"}
		if before, _, drops := strings.Cut(h.Error(), "--give-up"); !drops || !strings.Contains(before, want) {
			t.Errorf("%s: %v", reason, h)
		}
	}
}

func TestTheLogOfAHaltAsksForAReloadOnlyWithoutFix(t *testing.T) {
	bad := &poison.Poison{Reason: "too_large", Table: "app.o", ID: "7"}
	bad.Steps = problem.Steps{problem.Do("raise the limit"), problem.Reload}
	for running, want := range map[*Relay]bool{nil: true, {}: false} {
		text := (&HaltError{Poison: bad, relay: running, command: "skip"}).Error()
		if strings.Contains(text, "then reload") != want || !strings.Contains(text, "raise the limit") {
			t.Errorf("with a running relay %t: %s", running != nil, text)
		}
	}
}
