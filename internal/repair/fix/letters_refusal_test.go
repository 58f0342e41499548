package fix

import (
	"errors"
	"io"
	"strings"
	"testing"

	"outbox-relay/internal/repair/redrive"
	"outbox-relay/relay"
)

func TestARefusedDeadLetterNamesOnlyItsOwnRow(t *testing.T) {
	t.Parallel()
	letters := []redrive.Entry{
		{DeadLetterInfo: relay.DeadLetterInfo{Table: "app.o", ID: "7"}, Location: redrive.Location{Offset: 1}},
		{DeadLetterInfo: relay.DeadLetterInfo{Table: "app.o", ID: "8"}, Location: redrive.Location{Offset: 2}},
	}
	for id, cause := range map[string]error{
		"7": &redrive.RejectedError{Location: letters[0].Location, Err: io.EOF},
		"8": &redrive.MissingTopicError{Locations: []string{letters[1].Location.String()}},
	} {
		got, err := refusalOf(cause, letters)
		if err != nil || len(got.rows) != 1 || !strings.HasSuffix(got.rows[0].ReplayCommand(), " --ids "+id) {
			t.Errorf("%v: %+v, %v", cause, got, err)
		}
	}
	if got, err := refusalOf(io.EOF, letters); got.why != "" || !errors.Is(err, io.EOF) {
		t.Errorf("another error is %+v, %v", got, err)
	}
}
