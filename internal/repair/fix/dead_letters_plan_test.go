package fix

import (
	"cmp"
	"io"
	"testing"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

func TestWhatARowProvesAboutADeadLetter(t *testing.T) {
	const (
		logged = "3e11fa47-71ca-11e1-9e33-c80aa9429562:23#0"
		later  = "3e11fa47-71ca-11e1-9e33-c80aa9429562:90#0"
		polled = "poll:app.o:7"
	)
	letter := func(position, hash, idempotencyKey string) *deadletter.Entry {
		e := &deadletter.Entry{Key: "k", IdempotencyKey: idempotencyKey}
		e.Position, e.Hash = position, hash
		return e
	}
	// from is the position of a record that the relay has published, or empty for that of a repair.
	inKafka := func(from, hash, idempotencyKey string) *tableRow {
		f := verify.Finding{Status: verify.Delivered, PublishedByRelay: from != "", Origin: verify.OriginOf(from)}
		return &tableRow{key: "k", valueHash: hash, idempotencyKey: idempotencyKey, finding: f, findingCount: 1}
	}
	for name, c := range map[string]struct {
		letter, latest *deadletter.Entry
		row            *tableRow
		want           rowState
	}{
		"no row":             {letter: letter(logged, "a", ""), want: rowGone},
		"a repaired row":     {letter: letter(logged, "a", ""), row: inKafka("", "b", ""), want: rowDelivered},
		"a rewind":           {letter: letter(logged, "a", ""), row: inKafka(logged, "b", ""), want: rowDelivered},
		"a newer, equal row": {letter: letter(logged, "a", ""), row: inKafka(later, "a", ""), want: rowIDReused},
		"another event":      {letter: letter(logged, "a", "x"), row: inKafka("", "a", "y"), want: rowIDReused},
		"the same event":     {letter: letter(polled, "a", "x"), row: inKafka(polled, "b", "x"), want: rowDelivered},
		"a row polled again": {letter: letter(polled, "a", ""), row: inKafka(polled, "a", ""), want: rowDelivered},

		"a polled row with other values": {
			letter: letter(polled, "a", ""), row: inKafka(polled, "b", ""), want: rowMatchedByID,
		},
		"the repaired row of a later dead letter": {
			letter: letter(logged, "a", ""), latest: letter(later, "a", ""), row: inKafka("", "a", ""), want: rowIDReused,
		},
		"the same in poll mode": {
			letter: letter(polled, "a", ""), latest: letter(polled, "b", ""), row: inKafka("", "c", ""), want: rowMatchedByID,
		},
	} {
		if got := c.row.classify(c.letter, cmp.Or(c.latest, c.letter), true, false); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestWhatIsDoneWithARowThatKafkaLacks(t *testing.T) {
	missing := verify.Finding{Status: verify.Missing, Repairable: true}
	different := verify.Finding{Status: verify.Different, Repairable: true}
	compacted := verify.Finding{Status: verify.Missing, Repairable: true, TopicIsCompacted: true}

	for name, c := range map[string]struct {
		finding                         verify.Finding
		parks, named, premature, unread bool
		want                            rowState
		mayGiveUp                       bool
	}{
		"corrected":               {finding: missing, want: rowPublishable, mayGiveUp: true},
		"beyond a round's memory": {finding: missing, unread: true, want: rowRecordNotBuilt},
		"still bad":               {finding: verify.Finding{Status: verify.Missing}, want: rowUnpublishable, mayGiveUp: true},
		"other values":            {finding: different, want: rowNeedsProblemID},
		"other values, by name":   {finding: different, named: true, want: rowPublishable, mayGiveUp: true},
		"an open transaction": {
			finding: verify.Finding{Status: verify.Unknown}, premature: true, want: rowNotYetCheckable,
		},
		"compacted":            {finding: compacted, want: rowNeedsRepair},
		"compacted and parked": {finding: compacted, parks: true, want: rowPublishable, mayGiveUp: true},
	} {
		e := &deadletter.Entry{Unpublishable: io.EOF, ParksKey: c.parks}
		row := &tableRow{finding: c.finding, findingCount: 1}
		if !c.unread {
			row.tableVersion = new(router.Record)
		}

		got := row.classify(e, e, c.named, c.premature)
		p := deadLetterPlan{
			states: map[deadletter.Location]rowState{e.Location: got}, giveUp: true, rows: tableRows{rowIDOf(e): row},
		}
		if r := p.repairOptionsFor(e); got != c.want || r.GiveUp != c.mayGiveUp {
			t.Errorf("%s: got %d and %+v", name, got, r)
		}
		later := &deadletter.Entry{Location: deadletter.Location{Offset: 1}}
		if r := p.repairOptionsFor(later); r != (deadletter.RepairOptions{}) {
			t.Errorf("%s: one that has arrived since gets %+v", name, r)
		}
	}
}

func TestARowThatIsCorrectedToAParkedKeyFollowsItsOlderDeadLetters(t *testing.T) {
	for name, c := range map[string]struct {
		key   string // of a dead letter that comes later in the topic
		after time.Duration
		want  rowState
	}{
		"older":           {"k", -time.Second, rowPostponed},
		"one transaction": {"k", 0, rowPostponed},
		"newer":           {"k", time.Second, rowNeedsRepair},
		"another key":     {"other", -time.Second, rowNeedsRepair},
	} {
		keyless := &deadletter.Entry{Time: time.Now(), Unpublishable: io.EOF}
		parked := &deadletter.Entry{Key: c.key, ParksKey: true, ValueKept: true, Time: keyless.Time.Add(c.after)}
		parked.ID, parked.Topic, parked.Location.Offset = "2", "t", 1

		var p deadLetterPlan
		p.entries, p.latest = []*deadletter.Entry{keyless, parked}, map[rowID]*deadletter.Entry{rowIDOf(keyless): keyless}
		missing := verify.Finding{Status: verify.Missing, Repairable: true}
		p.rows = tableRows{rowIDOf(keyless): {topic: "t", key: "k", finding: missing, findingCount: 1}}
		p.classifyRows(true)
		if got := p.states[keyless.Location]; got != c.want {
			t.Errorf("%s: got %d", name, got)
		}
	}
}

func TestADeletedRowLeavesTheListOnlyIfItHasStoodIn(t *testing.T) {
	j := Job{Source: new(world), publishedFromTable: map[rowID]bool{{"app.o", "1"}: true}}
	ids, err := j.repairedListedIDs(t.Context(), &listOf("1", "2")[0], verify.HaltedAt{})
	if err != nil || len(ids) != 1 || ids[0] != "1" {
		t.Errorf("got %v, %v", ids, err)
	}
}

func TestWhenARowMayStandInForADeadLetter(t *testing.T) {
	for name, c := range map[string]struct {
		row                 tableRow
		complete, rewritten bool // the dead letter's record, and a later one with its id
		want                rowState
	}{
		"the same place":   {row: tableRow{topic: "t", key: "k", findingCount: 1}, want: rowPublishable},
		"an unknown place": {row: tableRow{findingCount: 1}, want: rowPublishable},
		"another topic":    {row: tableRow{topic: "u", key: "k", findingCount: 1}, want: rowNeedsRepair},
		"another key":      {row: tableRow{topic: "t", key: "l", findingCount: 1}, want: rowNeedsRepair},
		"a new header":     {row: tableRow{idempotencyKey: "x", findingCount: 1}, want: rowPublishable},
		"no finding":       {want: rowGone},
		"a shared id":      {row: tableRow{findingCount: 2}, complete: true, want: rowIDReused},
		"perhaps newer":    {row: tableRow{findingCount: 1}, complete: true, rewritten: true, want: rowIDReused},
	} {
		e := deadletter.Entry{Key: "k", Topic: "t"}
		if !c.complete {
			e.Unpublishable = io.EOF
		}
		latest := e
		if c.rewritten {
			latest.Hash = "other"
		}

		c.row.finding, c.row.tableVersion = verify.Finding{Status: verify.Missing, Repairable: true}, new(router.Record)
		if got := c.row.classify(&e, &latest, true, false); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestADeadLetterThatHasNotHadItsTurnIsNotGivenUp(t *testing.T) {
	uses := map[deadletter.Location]rowState{{Offset: 0}: rowPostponed, {Offset: 1}: rowNotYetCheckable}
	p := deadLetterPlan{states: uses, giveUp: true, postponesBeyondBatch: true, whyUnrepaired: "Kafka rejects another row"}

	for offset, postponed := range map[int64]bool{0: true, 1: false, 2: true} {
		got := p.repairOptionsFor(&deadletter.Entry{Location: deadletter.Location{Offset: offset}})
		if got != (deadletter.RepairOptions{Postponed: postponed}) {
			t.Errorf("offset %d: got %+v", offset, got)
		}
	}
}
