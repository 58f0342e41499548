package binlogfile_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"outbox-relay/internal/mysql/binlogfile"
)

// cp -p over a damaged copy keeps its inode, size and modification time.
func TestAFileThatWasOverwrittenWithItsTimeIsListedAnew(t *testing.T) {
	t.Parallel()
	dir, modified := t.TempDir(), time.Unix(1e9, 0)
	write := func(text string) {
		path := filepath.Join(dir, "binlog.000001")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, modified, modified); err != nil {
			t.Fatal(err)
		}
	}
	list := func(earlier ...*binlogfile.File) *binlogfile.File {
		files, err := binlogfile.List(t.Context(), dir, earlier)
		if err != nil || len(files) != 1 {
			t.Fatalf("listed %d files: %v", len(files), err)
		}
		return files[0]
	}
	write("damaged")
	damaged := list()
	if list(damaged) != damaged {
		t.Fatal("an unchanged file was read again")
	}
	// The file system's clock may be coarse.
	for deadline := time.Now().Add(5 * time.Second); list(damaged) == damaged; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the overwritten file still counts as the damaged one")
		}
		write("renewed")
	}
}
