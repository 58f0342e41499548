package permit

import (
	"testing"

	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/testkit/pinned"
)

// fix sends a permit to the relay, which may be another release.
func TestPinnedPermit(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[Permit](), `
		{"rows":[{"table":"s1","key":"s2","id":"s3","gtid":"s4","number":5,"commit_micros":6,"reason":"s7",
		"state":"s8","sum":9,"size":10}],"through":"","limits":{"s12":{"bytes":13,"compression":"s14"}}}`)
	pinned.JSON(t, []any{Permit{}, Row{}, recordsize.Limit{}}, `
		[{"rows":null,"through":null},{"table":"","gtid":"","number":0,"commit_micros":0,"reason":"","state":""},
		{"bytes":0}]`)
	pinned.JSON(t, []any{Corrected, AlreadyPublished, StillPoison, Gone, poison.TooLarge, Stalled}, `
		["corrected","sent","still_bad","gone","too_large","stalled"]`)
}
