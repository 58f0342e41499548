package verify

import (
	"strings"
	"testing"
)

func TestARepairOfTooManyRowsSaysThatNoneWerePublishedAndWhatToDo(t *testing.T) {
	t.Parallel()
	if err := (&Report{Repairable: maxRepairRows}).CheckRepair(); err != nil {
		t.Errorf("a repair at the limit is refused: %v", err)
	}

	err := (&Report{Repairable: maxRepairRows + 1}).CheckRepair()
	for _, want := range []string{"2000001 rows", "2000000", "none of them were published", "narrow the range"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not contain %q: %v", want, err)
		}
	}
}
