package binlog_test

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAFormerPrimaryThatReturnsWritableDoesNotLookFine(t *testing.T) {
	t.Parallel()
	former := appServer(t, sandbox.MySQLOptions{})
	promoted := appReplica(t, former)
	f := newFollower(t, former)
	sandbox.Require(t, promoted.Promote(t.Context()))
	warned := func(s binlog.Status) bool {
		return slices.ContainsFunc(s.Warnings, func(w string) bool { return strings.Contains(w, promoted.Addr()+" takes") })
	}
	f.start(former, promoted).awaitReading(former)
	f.await("a warning", func(s binlog.Status) bool {
		insertKeys(t, promoted, "a")
		return warned(s)
	})

	onServer(t, former, "SET GLOBAL read_only = ON") // the advice
	f.await("the rows", func(s binlog.Status) bool { return len(f.keys) > 0 && !warned(s) })
}
