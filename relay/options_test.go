package relay_test

import (
	"reflect"
	"testing"

	"outbox-relay/relay"
)

// A released field can never be removed or changed.
func TestOptionsGainNoField(t *testing.T) {
	t.Parallel()
	const fields = 62

	options := reflect.TypeFor[relay.Options]()
	if got := options.NumField(); got != fields {
		t.Errorf("Options has %d fields, want %d; add new ones to wiring.Relay", got, fields)
	}
}
