package audit

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
)

func TestTheSummaryCountsTablesThatAreNotListed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		uncovered, covered int
		want               string
	}{
		{1, 0, "nothing verified yet"},
		{1, 1, "checked through "},
		{maxShownTables + 1, 0, "nothing verified yet"},
		{maxShownTables, 1, "checked through "},
	} {
		a := New(&Options{}, nil, noLosses)
		a.state = state{Through: time.Now(), Passes: 1}
		for i := range c.uncovered + c.covered {
			a.tables = append(a.tables, status.AuditTable{Covered: i < c.covered})
		}

		if st := a.Status(); !strings.HasPrefix(st.Summary, c.want) || !strings.HasPrefix(st.Qualified, c.want) {
			t.Errorf("%+v: got %q and %q", c, st.Summary, st.Qualified)
		}
	}
}
