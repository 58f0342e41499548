package operate

import (
	"testing"
)

// The lock must also exclude the fix of another release.
func TestPinnedFixLockName(t *testing.T) {
	t.Parallel()
	if got, want := fixLockName("orders"), "outbox-fix/1c168adb00d208e42f93314529f1fa9c"; got != want {
		t.Errorf("the lock's name is %v, want %v", got, want)
	}
}
