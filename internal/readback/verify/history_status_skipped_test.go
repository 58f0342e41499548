package verify

import (
	"testing"

	"outbox-relay/internal/readback/outboxread"
)

func TestWhenASkipExplainsARecordThatDiffers(t *testing.T) {
	for name, c := range map[string]struct {
		inTable, audit bool
		want           Status
	}{
		"verify compares the table's row":      {inTable: true, want: Different},
		"verify has only the INSERT":           {want: Skipped},
		"the audit always compares the INSERT": {inTable: true, audit: true, want: Skipped},
	} {
		r := (&Verifier{Rows: new(outboxread.Reader)}).newRun(Request{})
		r.topics.add("t", new(topic))
		if c.audit {
			r.audit = new(windowParams)
		}

		e := entry{kind: kindBinlogRow,
			history: wasSkippedByOperator, joined: factIf(isPairedWithInsert, c.inTable)}
		if got, _ := r.newJoiner(t.Context()).applyHistory(&e, Different, ""); got != c.want {
			t.Errorf("%s: got %s", name, got)
		}
	}
}
