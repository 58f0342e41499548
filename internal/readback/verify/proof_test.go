package verify

import (
	"slices"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
)

func TestOnlyTwoStatusesCanProveARow(t *testing.T) {
	t.Parallel()
	want := map[Status]fate{
		Delivered: fateDelete, Compacted: fateDelete, InFlight: fateKeep,
		Missing: fateList, Different: fateList, Unknown: fateList, Ignored: fateList, DeadLettered: fateList,
		Skipped: fateList, Expired: fateList, BeforeStart: fateList, BeforeHistory: fateList,
	}

	for _, status := range Statuses() {
		p := proof{status: status, record: match{id: true, content: true}, dated: true, pending: true}
		if got := p.decide(true); got != want[status] {
			t.Errorf("%v: the fate is %d, want %d", status, got, want[status])
		}
	}
	if got := new(proof).decide(false); got != fateKeep {
		t.Errorf("no proof: the fate is %d", got)
	}
}

func TestCompactionProvesNoRowThatTheRelayMayNotHavePublished(t *testing.T) {
	t.Parallel()
	for era := rulehistory.BeforeStart; era <= rulehistory.RulesForgotten; era++ {
		if got := (proof{status: Compacted, era: era, dated: true, pending: true}).decide(false); got != fateList {
			t.Errorf("era %d: the fate is %d", era, got)
		}
	}
}

// leftoverCase begins as a pending row that is due, and its record.
type leftoverCase struct {
	row, record entry
	more        []entry
	topic       topic
	due         int64
	onlyOwn     bool
	swept       bool
}

type leftoverChange = func(*leftoverCase)

func joinLeftover(t *testing.T, changes ...leftoverChange) *Report {
	t.Helper()
	written := time.Now().Add(-2 * time.Hour).UnixMilli()
	same := fingerprint{content: 1, identity: 2, key: 3, value: 4, origin: 5, serial: 7}
	c := leftoverCase{
		row: entry{
			fingerprint: same, kind: kindTableRow, seq: 1, id: []byte("7"), millis: written, written: written,
			facts: facts{ids: hasID, state: unmarked, timing: ordered},
		},
		record: entry{fingerprint: same, facts: facts{ids: hasID, record: streamed | relayed}, millis: written},
		topic:  topic{name: "t", Topic: kafkaread.Topic{Partitions: 1}, partitions: []partition{{end: 1, records: 1}}},
		due:    written + time.Hour.Milliseconds(), swept: true,
	}
	for _, change := range changes {
		change(&c)
	}

	name := binlog.TableName{Schema: "a", Name: "b"}
	rows := &outboxread.Reader{Tables: []outboxread.Table{{Name: name, Policy: outbox.Policy{Swept: c.swept}}}}
	r := (&Verifier{Rows: rows, Progress: new(outboxread.Progress), TempDir: t.TempDir()}).newRun(Request{})
	defer r.ledger.entries.Close()
	r.leftovers = &leftoverRun{Leftovers: Leftovers{OnlyOwn: c.onlyOwn}}
	number := r.tables.numberOf(name)
	r.tables.list[number].due = c.due
	r.topics.add("t", &c.topic)
	for _, e := range append(c.more, c.row, c.record) {
		sandbox.Require(t, r.ledger.add(t.Context(), &e))
	}

	report, err := r.join(t.Context())
	sandbox.Require(t, err)
	t.Cleanup(report.Close)
	return report
}

// ofLaterRow makes the record that of the key's next row.
func ofLaterRow(c *leftoverCase) {
	c.record.content, c.record.identity, c.record.value, c.record.serial = 11, 12, 14, 8
	c.record.millis += 5000
}

func TestWhatTheJoinsProveAboutALeftover(t *testing.T) {
	t.Parallel()
	type with = []leftoverChange
	var (
		is           = func(k kind) leftoverChange { return func(c *leftoverCase) { c.record.kind = k } }
		otherHeaders = func(c *leftoverCase) { c.record.content = 11 }
		otherValue   = func(c *leftoverCase) { c.record.content, c.record.value = 11, 14 }
		recent       = func(c *leftoverCase) { c.record.millis = c.due }
		older        = func(c *leftoverCase) { c.record.millis -= 5000 }
		repaired     = func(c *leftoverCase) { c.record.facts = facts{ids: hasID} }
		noTime       = func(c *leftoverCase) { c.row.written = 0 }
		beforeStart  = func(c *leftoverCase) { c.row.era = rulehistory.BeforeStart }
		bySweeper    = func(c *leftoverCase) { c.onlyOwn = true }
		notSwept     = func(c *leftoverCase) { c.swept = false }
		gap          = func(c *leftoverCase) { c.topic.Compacted, c.topic.partitions[0].end = true, 2 }
		marker       = func(c *leftoverCase) { c.topic.partitions[0].unseen = 1 }
		noTopic      = func(c *leftoverCase) { c.topic = topic{name: "t"} }
		inPart       = func(c *leftoverCase) { c.row.loose = looseHeaders | looseValue }
		marked       = func(c *leftoverCase) { c.row.state &^= unmarked }
		failed       = func(c *leftoverCase) { c.row.state |= dropped }
		noID         = func(c *leftoverCase) { c.row.ids = 0 }
		unique       = func(c *leftoverCase) { c.row.ids |= uniqueID }
		byHand       = func(c *leftoverCase) { c.row.history |= skippedByHand }
		shaped       = func(f shapeFacts) leftoverChange { return func(c *leftoverCase) { c.row.shape |= f } }
	)
	expired := func(c *leftoverCase) {
		c.topic.Retention, c.topic.partitions[0] = time.Hour, partition{start: 1, end: 1}
	}
	inWindow := func(c *leftoverCase) { c.topic.partitions[0] = partition{base: 1, end: 3, records: 1, unseen: 1} }
	ofEarlierRow := func(c *leftoverCase) {
		ofLaterRow(c)
		c.record.serial, c.record.millis = 6, c.row.millis-5000
	}
	recentCopy := func(c *leftoverCase) {
		c.more = []entry{{fingerprint: c.record.fingerprint, millis: c.due, at: location{offset: 1}}}
	}
	onlyMarker := func(c *leftoverCase) {
		c.record.key = 13
		c.row.shape |= nullValue
		marker(c)
	}

	for name, c := range map[string]struct {
		changes with
		status  Status
		want    fate
	}{
		"an equal record":             {with{bySweeper}, Delivered, fateDelete},
		"a redriven row":              {with{marked}, Delivered, fateDelete},
		"no id":                       {with{noID}, Delivered, fateList},
		"a header's column is gone":   {with{inPart, otherHeaders}, Delivered, fateDelete},
		"the value's column is gone":  {with{inPart, otherValue}, Delivered, fateList},
		"a time of another zone":      {with{recent}, Delivered, fateKeep},
		"a recent repair":             {with{recent, repaired}, Delivered, fateDelete},
		"no time":                     {with{noTime}, Delivered, fateDelete},
		"no time, a recent repair":    {with{noTime, recent, repaired, inPart, otherHeaders}, Delivered, fateKeep},
		"no time, a recent copy":      {with{noTime, recentCopy}, Delivered, fateKeep},
		"an old sender's":             {with{beforeStart, bySweeper}, Delivered, fateList},
		"an old sender's, in fix":     {with{beforeStart}, Delivered, fateDelete},
		"in flight":                   {with{is(kindInFlight)}, InFlight, fateKeep},
		"missing":                     {with{ofLaterRow}, Missing, fateList},
		"a deleted topic":             {with{ofLaterRow, noTopic}, Missing, fateList},
		"expired":                     {with{ofLaterRow, expired}, Expired, fateList},
		"ignored":                     {with{shaped(ignored)}, Ignored, fateList},
		"compacted":                   {with{ofLaterRow, gap}, Compacted, fateDelete},
		"compacted, no time":          {with{ofLaterRow, gap, noTime}, Compacted, fateList},
		"compacted, before the start": {with{ofLaterRow, gap, beforeStart}, Compacted, fateList},
		"compacted, but skipped":      {with{ofLaterRow, gap, byHand}, Compacted, fateGivenUp},
		"compacted, an older record":  {with{ofEarlierRow, gap}, Missing, fateList},
		"a commit marker":             {with{ofLaterRow, gap, marker}, Missing, fateList},
		"a marker begins a window":    {with{ofLaterRow, gap, inWindow}, Compacted, fateDelete},
		"skipped, then sent, no id":   {with{byHand, noID}, Delivered, fateList},
		"a tombstone and a marker":    {with{ofLaterRow, gap, onlyMarker}, Missing, fateList},
		"marked as failed":            {with{ofLaterRow, failed, marked}, Skipped, fateKeep},
		"skipped by the policy":       {with{ofLaterRow, shaped(poison), failed}, Skipped, fateGivenUp},
		"skipped for its size":        {with{ofLaterRow, shaped(oversized)}, Skipped, fateGivenUp},
		"skipped long ago":            {with{ofLaterRow, byHand, expired}, Expired, fateGivenUp},
		"poison before the start":     {with{ofLaterRow, shaped(poison), beforeStart}, BeforeStart, fateList},
		"a dead letter":               {with{is(kindDeadLetter)}, DeadLettered, fateGivenUp},
		"a dead letter, no sweeper":   {with{is(kindDeadLetter), notSwept}, DeadLettered, fateList},
		"erased":                      {with{otherValue}, Different, fateGivenUp},
		"erased, in another zone":     {with{otherValue, older, unique}, Different, fateGivenUp},
		"a reused id":                 {with{otherValue, older}, Different, fateList},
		"a reused id, another zone":   {with{otherValue, recent}, Different, fateList},
	} {
		r := joinLeftover(t, c.changes...)
		got := []int64{fateGivenUp: r.Left().GivenUp, fateList: r.Left().Rows, fateDelete: r.Deletable()}
		want := make([]int64, len(got))
		if c.want != fateKeep {
			want[c.want] = 1
		}
		if !slices.Equal(got, want) || r.Counts[c.status] != 1 {
			t.Errorf("%s: the fates are %v, want %v; the rows are %v", name, got, want, r.Counts)
		}

		r.GiveUp()
		if goes := c.want == fateList || c.want == fateDelete; goes != (r.Deletable() == 1) {
			t.Errorf("%s: giving up deletes %d rows", name, r.Deletable())
		}
	}
}

func TestTheSweeperDeletesARowFromBeforeTheStartOnlyIfASnapshotHasPublishedIt(t *testing.T) {
	t.Parallel()
	for position, want := range map[string]int64{"snapshot:a.b:7": 1, "poll:a.b:7": 0, "": 0} {
		report := joinLeftover(t, func(c *leftoverCase) {
			c.row.era, c.onlyOwn, c.record.facts = rulehistory.BeforeStart, true, facts{ids: hasID}
			(&identifier{question: &question{leftovers: &leftoverRun{}}}).noteStream(&c.record, []byte(position))
		})
		if got := report.Deletable(); got != want {
			t.Errorf("with the position %q, %d rows are deletable", position, got)
		}
	}
}
