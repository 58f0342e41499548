package relay_test

import (
	"testing"

	"outbox-relay/internal/testkit/kittest"
)

func TestMain(m *testing.M) { kittest.Main(m) }
