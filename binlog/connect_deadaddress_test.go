package binlog

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
)

const hintPurged = "copy the purged binlog files from a backup"

// purgedBesideADeadAddress returns the end of a round in which the first address refuses connections, and has done so
// for long, and the second is a writable server with a gap.
func purgedBesideADeadAddress(t *testing.T, addresses ...string) *SourceError {
	t.Helper()
	lookup := func(context.Context, string) ([]string, error) { return []string{"::1", "127.0.0.1"}, nil }
	tour := NewTour(mysqlconn.Login{Lookup: lookup}, addresses)
	tour.refusedAt = time.Now().Add(-refusalPatience)
	tour.Next(t.Context())
	if err := tour.Failed(syscall.ECONNREFUSED, false); err != nil {
		t.Fatal(err)
	}
	tour.Next(t.Context())
	err := tour.Failed(&SourceError{Reason: ReasonPurged, Steps: problem.Hint(hintPurged), writable: true}, true)
	halt, ok := errors.AsType[*SourceError](err)
	if !ok {
		t.Fatalf("the round ended with %v", err)
	}
	return halt
}

func TestAGapBesideADeadAddressSaysHowToGetTheSnapshot(t *testing.T) {
	for _, addresses := range [][]string{{"127.0.0.1:1", "127.0.0.1:2"}, {"db:3306"}} {
		halt := purgedBesideADeadAddress(t, addresses...)
		if !halt.Unconfirmed || !strings.Contains(halt.Steps.Line(), "remove that address from source.address") {
			t.Errorf("%v: %+v", addresses, *halt)
		}
	}
}

func TestAGapBesideAReplicaSaysHowToReadIt(t *testing.T) {
	tour := NewTour(mysqlconn.Login{}, []string{"127.0.0.1:1", "127.0.0.1:2"})
	tour.refusedAt = time.Now().Add(-refusalPatience)
	tour.Next(t.Context())
	_ = tour.Failed(&SourceError{Reason: ReasonPurged, Steps: problem.Hint(hintPurged), writable: true}, true)
	err := tour.Failed(&notPrimaryError{tour.Next(t.Context()).At()}, false)
	const want = "if the read-only server at 127.0.0.1:2 still has the binlogs, set source.read_from to any"
	if halt, ok := errors.AsType[*SourceError](err); !ok || !strings.HasPrefix(halt.Steps.Line(), want) {
		t.Errorf("the round ended with %#v", err)
	}
}

func TestLocalhostIsOneServer(t *testing.T) {
	if halt := purgedBesideADeadAddress(t, "localhost:3306"); halt.Unconfirmed || halt.Steps.Line() != hintPurged {
		t.Errorf("%+v", *halt)
	}
}
