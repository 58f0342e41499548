package afterpublish

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

// A failed row whose failure is forgotten counts as published, and is deleted.
func TestAFailureIsForgottenOnlyWithItsOwnTransaction(t *testing.T) {
	m := connectedMarker(options(), time.Now())
	for _, position := range []string{"1#0", "2#0", "3#0", "4#0"} {
		m.RecordFailure(server+position, "bad", "bad")
	}
	save(m, set("1-4"))
	m.ForgetFailuresIn(set("4"))

	for round, marked := range []string{"1", "1-2"} {
		m.progress.openSegment().advanceMarked(set(marked), nil)
		expectOutcomes(t, m, "3#0=bad 4#0=published")
		if got := m.progress.countFailures(); got != 2-round {
			t.Errorf("%d failures are listed after marking %s", got, marked)
		}
	}
}

func TestARestartForgetsOnlyTheOutcomesOfRowsThatArePublishedAgain(t *testing.T) {
	m := connectedMarker(options(), time.Now())
	m.RecordFailure(server+"2#0", "bad", "bad")
	m.RecordFailure(server+"3#0", "bad", "bad")
	for _, number := range []string{"5", "4"} { // Kafka rejects rows in any order
		m.progress.openSegment().exclude(must(gtid.Parse(server + number)))
	}
	stored := save(m, set("1"))
	stored.Stalled = &checkpoint.Stalled{Through: set("1-2")}
	stored.Begun = []checkpoint.Begun{{GTID: server + "4", Rows: 1}}

	m = must(New(options(), stored))
	save(m, set("1-5"))
	expectOutcomes(t, m, "2#0=bad 3#0=published 4#0=untouched 5#0=published")
}

func TestRowsAreMatchedByTheRulesThatPublishedThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, now := new(world).options(deletesAtOnce), time.Now()
		db := scripted(o)
		db.logInserts(now, now)
		stored := save(connectedMarker(o, now), set("1"))

		o.Rules[0].When = map[string][]string{"kind": {"1"}}
		o.Routes = &router.Options{Rules: []router.Rule{{Table: "app.o", Preset: "none", Topic: "t", Key: "k", Value: "v"}}}
		m := must(New(o, stored))
		m.Connected(o.Primary.Login, &gtid.Set{})
		m.Read(now.UnixMicro())
		save(m, set("1-2"))
		runMarker(t, m)

		db.expectWrites(t, "delete 10, 11; delete 21")
		for i, statement := range db.received("DELETE") {
			if strings.Contains(statement, "CRC32(`kind`)") != (i == 0) {
				t.Errorf("only the rows of earlier rules are compared in all columns, but got %s", statement)
			}
		}
	})
}

func TestAFailureGoesUnlistedOnlyIfItCanBeFoundAgain(t *testing.T) {
	o := options()
	m := connectedMarker(o, time.Now())
	s := m.progress.openSegment()
	s.Failed.value = map[string]string{}
	for n := range maxListedReproducible - 1 {
		s.Failed.value[strconv.Itoa(n)] = "bad"
	}

	o.Evident = func([]checkpoint.TopicSkip) FailureClassifier { return nil }
	m.RecordReproducibleFailure(server+"1#0", "bad", "bad") // the last one that is listed
	m.RecordReproducibleFailure(server+"2#0", "bad", "bad")
	m.RecordReproducibleFailure("snapshot:1#0", "bad", "bad")
	o.Evident = nil
	m.RecordReproducibleFailure(server+"3#0", "bad", "bad")

	if s.Unlisted == nil || !s.Unlisted.Transactions.Equal(set("2")) || s.Unlisted.has(must(gtid.Parse(server+"3"))) {
		t.Errorf("the unlisted failures are %+v, want those of transaction 2", s.Unlisted)
	}
}

func TestASkipExplainsItsRowsAfterTheCheckpointHasDroppedIt(t *testing.T) {
	for _, other := range []checkpoint.TopicSkip{{Topic: "u", Through: set("1-5")}, {Topic: "t", Through: set("1-9")}} {
		u := &unlistedFailures{Skips: []checkpoint.TopicSkip{{Topic: "t", Through: set("1-5")}}}
		u.continueSkips(&checkpoint.Checkpoint{GTIDSet: set("1-4"), TopicSkips: []checkpoint.TopicSkip{other}})
		if len(u.Skips) != 2 || !u.Skips[1].Through.Equal(set("1-4")) {
			t.Errorf("the skips are %+v", u.Skips)
		}
	}
}
