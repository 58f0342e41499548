//tier:long

package verify

import (
	"strings"
	"testing"
)

// --debezium refuses --from table.
func TestAShortBinlogOffersTheTablesOnlyWhereTheyCanBeRead(t *testing.T) {
	t.Parallel()
	for _, debezium := range []bool{false, true} {
		r := bareRun(Request{Debezium: debezium})
		r.source.warnBinlogTooShort()
		note := r.caveats.notes[0]
		if strings.Contains(note, "--from table") == debezium || !strings.Contains(note, "--since") {
			t.Errorf("with Debezium %v the note is %q", debezium, note)
		}
	}
}
