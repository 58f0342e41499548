package txn_test

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestMain(m *testing.M) { sandbox.RunAndCheckLeaks(m) }
