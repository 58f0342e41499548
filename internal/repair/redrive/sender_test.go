package redrive

import (
	"context"
	"errors"
	"io"
	"testing"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

type failingEncoder struct{ err error }

func (e failingEncoder) Encode(context.Context, *router.Record) error { return e.err }

// Only a refusal lets a dead letter be given up.
func TestWhichRecordsAreRefusedBeforeTheyAreSent(t *testing.T) {
	mismatch := failingEncoder{new(router.Poison)}
	for name, c := range map[string]struct {
		topics         []string
		subject        string
		encoder        sink.Encoder
		dryRun         bool
		fails, refused bool
	}{
		"its topic exists":     {topics: []string{"t"}},
		"topics are created":   {},
		"its topic is missing": {topics: []string{"other"}, fails: true, refused: true},
		"no rule has a schema": {subject: "s", fails: true, refused: true},
		"it does not fit":      {subject: "s", encoder: mismatch, fails: true, refused: true},
		"a dry run":            {subject: "s", encoder: mismatch, dryRun: true},
		"the registry is down": {subject: "s", encoder: failingEncoder{io.EOF}, fails: true},
	} {
		s := &kafkaSender{options: &Options{Encoder: c.encoder}, existingTopics: c.topics, dryRun: c.dryRun}
		err := s.Prepare(t.Context(), &router.Record{Topic: "t", Subject: c.subject})
		if (err != nil) != c.fails || errors.As(err, new(*deadletter.RefusedError)) != c.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestADroppedRecordDoesNotCountAsPublished(t *testing.T) {
	for name, c := range map[string]struct {
		records int
		refused bool // the last one
		acked   int
	}{
		"taken":                {1, false, 1},
		"refused":              {1, true, 0},
		"before a refused one": {2, true, 1},
	} {
		s := &kafkaSender{records: make([]*router.Record, c.records)}
		if c.refused {
			s.handleRefusal(&poison.Poison{Err: io.EOF}, nil)
		}

		s.recordAcks([]uint64{0})
		if len(s.acked) != c.acked {
			t.Errorf("%s: %d records are acknowledged", name, len(s.acked))
		}
	}
}
