package start

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPinnedNameInACheckpointFile(t *testing.T) {
	t.Parallel()
	const stored = `{"format":"outbox-relay checkpoint","version":1,
		"checksum":"d0284eace606191a821a2abc254b29ebbd3a36cea02eaab8374261ae633ae44c",
		"checkpoint":{"name":"orders","gtid_set":""}}`
	path := filepath.Join(t.TempDir(), "checkpoint")
	if err := os.WriteFile(path, []byte(stored), 0o600); err != nil {
		t.Fatal(err)
	}

	if c := readUnderItsName(path); c == nil || c.Name != "orders" {
		t.Errorf("the stored checkpoint was read as %+v", c)
	}
}
