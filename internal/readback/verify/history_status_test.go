package verify

import "testing"

func TestADeletedRowThatWasSkippedIsNotDifferentFromItsCorrection(t *testing.T) {
	j := bareRun(Request{}).newJoiner(t.Context())
	j.topics.list = []*topic{{}}

	for name, c := range map[string]struct {
		row  entry
		want Status
	}{
		"skipped and deleted": {entry{kind: kindBinlogRow, history: wasSkippedByOperator}, Skipped},
		"in its table":        {entry{kind: kindTableRow, history: wasSkippedByOperator}, Different},
		"in the binlog too": {entry{kind: kindBinlogRow,
			history: wasSkippedByOperator, joined: isPairedWithInsert}, Different},
		"not skipped": {entry{kind: kindBinlogRow}, Different},
	} {
		if got, _ := j.applyHistory(&c.row, Different, ""); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
