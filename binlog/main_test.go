package binlog_test

import (
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

func TestMain(m *testing.M) {
	sandbox.CollectLessOften()
	kittest.Main(m)
}
