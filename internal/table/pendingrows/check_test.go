package pendingrows

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestCheckSaysWhatToDoAboutAMissingTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec("DROP TABLE outbox")
	f.equal(f.finding("table").Steps.Line(), "correct the name in the configuration, or create the table")
}
