package binlog

import (
	"errors"
	"testing"

	"outbox-relay/binlog/internal/wire"
)

func TestAPurgeThatRacesTheDumpIsComparedAgainBeforeAHalt(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"Cannot replicate because the source purged required binary logs.",
		"but the master has purged binary logs containing GTIDs that the slave requires.",
	} {
		s := retryState{refusals: map[string]refusal{}}
		err := classify(&wire.ServerError{Code: codeSourceFatal, Text: text}, "db", "relay")
		if e, ok := errors.AsType[*SourceError](err); !ok || e.Reason != ReasonPurged {
			t.Fatalf("%q became %v", text, err)
		}
		for _, want := range []bool{false, true} {
			if !s.noteRefusal("db", err) || (s.refusedBy("db") != nil) != want {
				t.Errorf("%q: the server is refused with %v, want %t", text, s.refusedBy("db"), want)
			}
		}
	}
}
