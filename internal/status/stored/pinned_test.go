package stored

import (
	"testing"
)

// With another id, an event that an earlier release has stored would be stored again.
func TestPinnedProblemID(t *testing.T) {
	t.Parallel()
	if got, want := NewProblem("some_code", "what happened", "a key").ID, "8d54c7ec"; got != want {
		t.Errorf("the id is %v, want %v", got, want)
	}
}
