package fix

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

func TestWhichStatusesCloseAProblem(t *testing.T) {
	const always = "delivered missing different compacted dead_lettered " // a repair publishes the second and third
	for name, c := range map[string]struct {
		given   given
		closing string
	}{
		"a possible loss": {given{lossOf(loss.Purged)}, always + "skipped before_start in_flight ignored"},
		"a changed row":   {given{filledIDs("7")}, always + "ignored"},
		"a skipped row":   {given{skippedIDs("7")}, always},
		"a polled one":    {given{skippedIDs("7"), polling}, always + "in_flight"},
	} {
		for _, status := range verify.Statuses() {
			_, closed, err := guardCase{given: c.given, request: vouching}.run(t, hasRow("7", status))
			if err != nil || closed != slices.Contains(strings.Fields(c.closing), status.String()) {
				t.Errorf("%s that is %s: closed: %t, error: %v", name, status, closed, err)
			}
			if _, decided := deliveryStates[status]; !decided {
				t.Errorf("the table lacks %s", status)
			}
		}
	}
}

func TestAnAnswerClosesNoRowsThatItWasNotAbout(t *testing.T) {
	checkGuards(t, map[string]guardCase{
		"skipped": {
			given{skippedIDs("7", ""), polling, relayedRow, hasRow("8", verify.Unknown)}, vouching, outcome{says: "id 8"},
		},
		"updated": {
			given{updatedIDs("7", ""), polling, relayedRow}, vouching, outcome{did: "publish updated", says: "not stored"},
		},
		"a row and a gap": {given{lossOf(loss.Purged), unknownRow, gapInIDs}, vouching, outcome{says: "lacks the id 6"}},
	})
}
