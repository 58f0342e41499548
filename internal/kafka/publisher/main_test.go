package publisher_test

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestMain(m *testing.M) {
	sandbox.MostlyWaits(12)
	sandbox.CollectLessOften()
	sandbox.RunAndCheckLeaks(m)
}
