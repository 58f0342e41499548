package sandbox_test

import (
	"os/exec"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestAReleaseIsBuiltOnce(t *testing.T) {
	built, err := sandbox.ReleaseBinary(t.Context(), sandbox.LatestRelease)
	sandbox.Require(t, err)
	t.Setenv("PATH", "") // no git and no Go
	kept, err := sandbox.ReleaseBinary(t.Context(), sandbox.LatestRelease)
	if err != nil || kept != built {
		t.Fatalf("the second call returned %q, want %q: %v", kept, built, err)
	}
	sandbox.Require(t, exec.Command(kept, "version").Run())
}
