package filestore

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOversizedFileIsNotRead(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "checkpoint")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, 257<<20); err != nil {
		t.Fatal(err)
	}
	if _, err := (OS{}).ReadFile(path); !strings.Contains(fmt.Sprint(err), "limit of 256 MiB") {
		t.Errorf("got %v", err)
	}
}
