package main

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/relay"
)

func TestStatusEscapesControlCharacters(t *testing.T) {
	t.Parallel()
	const text = "a\x1b[2J\r\nready        yes"
	s := &relay.Status{
		Name: "orders", Role: relay.RoleActive, Reason: "not ready: " + text, Warnings: []string{text},
		Snapshot: &relay.SnapshotStatus{Table: text}, Sink: relay.SinkStatus{Stalled: []string{text}},
	}
	var out strings.Builder
	if err := printStatus(&out, s, time.Now()); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); strings.ContainsAny(got, "\x1b\r") || strings.Count(got, `a\x1b[2J\r\nready`) != 4 {
		t.Errorf("status prints %q", got)
	}
}

func TestStatusSaysThatNewRowsWaitForASnapshot(t *testing.T) {
	t.Parallel()
	for want, x := range map[string]*relay.SnapshotStatus{
		"examined 2000000 of about 8000000 rows, about 1m30s left": {
			Remaining: 4_000_000, Examined: 2_000_000, ToExamine: 8_000_000, SearchSeconds: 90,
		},
		"about 5990 rows to come at 100 per second, about 1m0s left": {Rows: 10, Remaining: 5990, Rate: 100},
	} {
		var out strings.Builder
		s := &relay.Status{Role: relay.RoleActive, Ready: true, Snapshot: x}
		if err := printStatus(&out, s, time.Now()); err != nil {
			t.Fatal(err)
		}
		holds(t, out.String(), []string{": taking a snapshot, and new rows wait for its end.", want})
	}
}

func TestStatusPrintsWarningsReplicaDelayAndTheCommandOfAHalt(t *testing.T) {
	t.Parallel()
	s := &relay.Status{
		Role: relay.RoleActive, Warnings: []string{"table app.o does not exist"},
		Source: relay.SourceStatus{ReplicaDelaySeconds: 90}, Halt: &relay.HaltStatus{Command: "outbox-relay skip x#1"},
	}
	var out strings.Builder
	if err := printStatus(&out, s, time.Now()); err != nil {
		t.Fatal(err)
	}
	holds(t, out.String(), []string{
		"             outbox-relay skip x#1\n", "     table app.o does not exist\n", "90 s behind",
	})
}

func TestStatusPrintsAPossibleLossOnceWithEachCommandOnItsOwnLine(t *testing.T) {
	t.Parallel()
	l := relay.DescribeLoss(loss.Loss{ID: "9f2c41d7", Reason: loss.Purged, Detail: "binlogs are gone"}, nil)
	s := &relay.Status{PossibleLosses: []relay.PossibleLoss{l}, Warnings: []string{l.Warning()}}
	var out strings.Builder
	if err := printStatus(&out, s, time.Now()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"binlogs are gone", "  " + l.Verify + "\n", " outbox-relay dismiss 9f2c41d7\n"} {
		if strings.Count(out.String(), want) != 1 {
			t.Errorf("want %q once in:\n%s", want, &out)
		}
	}
}
