package preflight_test

import (
	"testing"

	"outbox-relay/internal/app/preflight"
)

func TestThePrintedMkdirQuotesTheFolder(t *testing.T) {
	t.Parallel()
	o := options(t)
	o.CheckpointPath, o.SpoolDir = "My Data; x/c", "-m777"
	r := run(t, o)
	expect(t, r, "checkpoint", "directory", preflight.Failed, "mkdir -p 'My Data; x'")
	expect(t, r, "spool", "directory", preflight.Failed, "mkdir -p ./-m777")
}
