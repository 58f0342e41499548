package compat

import (
	"strings"
	"testing"
)

// The changelog's step is to replace the delayed delete by marks. The rows that wait are then marked, and none is lost.
func TestARollbackFromADelayedDeleteMarksTheWaitingRows(t *testing.T) {
	t.Parallel()
	need(t, fifth)
	s := newMarkingSite(t, "binlog")
	delayed := []string{
		"run", "--until-caught-up",
		"--set=tables.0.after_publish.action=delete", "--set=tables.0.after_publish.retention=24h",
	}
	run(t, s.dir, current.binary, delayed...)
	s.insert(`('a', 'Placed', '1')`)
	s.sql("TRUNCATE outbox")
	s.insert(`('a', 'Placed', '2')`)
	run(t, s.dir, current.binary, delayed...)

	if _, err := output(s.dir, fifth.binary, delayed...); err == nil || !strings.Contains(err.Error(), "78") {
		t.Fatalf("the release does not refuse the delayed delete: %v", err)
	}
	s.insert(`('a', 'Placed', '3')`)
	run(t, s.dir, fifth.binary, "run", "--until-caught-up")
	s.awaitMarked()
	s.wantRecords("a=1 a=2 a=3")
}
