package verify

import (
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
)

func TestOnlyTwoStatusesCanProveARow(t *testing.T) {
	t.Parallel()
	want := map[Status]leftoverAction{
		Delivered: actionDelete, Compacted: actionDelete, InFlight: actionKeep,
		Missing: actionReport, Different: actionReport, Unknown: actionReport,
		Ignored: actionReport, DeadLettered: actionReport,
		Skipped: actionReport, Expired: actionReport, BeforeStart: actionReport, BeforeHistory: actionReport,
	}

	for _, status := range Statuses() {
		p := leftoverFacts{status: status, record: recordMatch{sameID: true, sameContent: true},
			hasTime: true, isPending: true}
		if got := p.decide(true); got != want[status] {
			t.Errorf("%v: the fate is %d, want %d", status, got, want[status])
		}
	}
	if got := new(leftoverFacts).decide(false); got != actionKeep {
		t.Errorf("no proof: the fate is %d", got)
	}
}

func TestCompactionProvesNoRowThatTheRelayMayNotHavePublished(t *testing.T) {
	t.Parallel()
	for era := rulehistory.BeforeStart; era <= rulehistory.RulesForgotten; era++ {
		if got := (leftoverFacts{status: Compacted, historyCoverage: era, hasTime: true,
			isPending: true}).decide(false); got != actionReport {
			t.Errorf("era %d: the fate is %d", era, got)
		}
	}
}

func TestARowFromBeforeTheStartIsDeletedIfItsRuleHasMoved(t *testing.T) {
	t.Parallel()
	for inherited, want := range map[bool]leftoverAction{false: actionReport, true: actionDelete} {
		f := leftoverFacts{
			status: Delivered, record: recordMatch{sameID: true, sameContent: true}, isPending: true,
			historyCoverage: rulehistory.BeforeStart, wasInherited: inherited,
		}
		if got := f.decide(true); got != want {
			t.Errorf("inherited is %t: the fate is %d", inherited, got)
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
	same := fingerprint{content: 1, identity: 2, key: 3, value: 4, origin: 5, numericID: 7}
	c := leftoverCase{
		row: entry{
			fingerprint: same, kind: kindTableRow, seq: 1, id: []byte("7"), kafkaMillis: written, writtenMillis: written,
			facts: facts{ids: hasID, state: isUnmarked, timing: isInInsertOrder},
		},
		record: entry{fingerprint: same, facts: facts{ids: hasID, provenance: cameFromBinlog | wasPublishedByRelay},
			kafkaMillis: written},
		topic: topic{name: "t", Topic: kafkaread.Topic{Partitions: 1}, partitions: []partition{{end: 1, recordCount: 1}}},
		due:   written + time.Hour.Milliseconds(), swept: true,
	}
	for _, change := range changes {
		change(&c)
	}

	name := catalog.TableName{Schema: "a", Name: "b"}
	rows := &outboxread.Reader{Tables: []outboxread.Table{{Name: name, Policy: outbox.Policy{Swept: c.swept}}}}
	r := (&Verifier{Rows: rows, Progress: new(outboxread.Progress), TempDir: t.TempDir()}).newRun(Request{})
	defer r.store.entries.Close()
	r.leftovers = &leftoverRun{KeepsRowsBeforeStart: c.onlyOwn}
	number := r.tables.numberOf(name)
	r.tables.list[number].dueBeforeMillis = c.due
	r.topics.add("t", &c.topic)
	for _, e := range append(c.more, c.row, c.record) {
		sandbox.Require(t, r.store.add(t.Context(), &e))
	}

	report, err := r.join(t.Context())
	sandbox.Require(t, err)
	t.Cleanup(report.Close)
	return report
}

// ofLaterRow makes the record that of the key's next row.
func ofLaterRow(c *leftoverCase) {
	c.record.content, c.record.identity, c.record.value, c.record.numericID = 11, 12, 14, 8
	c.record.kafkaMillis += 5000
}

func TestWhatTheJoinsProveAboutALeftover(t *testing.T) {
	t.Parallel()
	type with = []leftoverChange
	var (
		is           = func(k entryKind) leftoverChange { return func(c *leftoverCase) { c.record.kind = k } }
		otherHeaders = func(c *leftoverCase) { c.record.content = 11 }
		otherValue   = func(c *leftoverCase) { c.record.content, c.record.value = 11, 14 }
		recent       = func(c *leftoverCase) { c.record.kafkaMillis = c.due }
		older        = func(c *leftoverCase) { c.record.kafkaMillis -= 5000 }
		repaired     = func(c *leftoverCase) { c.record.facts = facts{ids: hasID} }
		noTime       = func(c *leftoverCase) { c.row.writtenMillis = 0 }
		beforeStart  = func(c *leftoverCase) { c.row.historyCoverage = rulehistory.BeforeStart }
		bySweeper    = func(c *leftoverCase) { c.onlyOwn = true }
		notSwept     = func(c *leftoverCase) { c.swept = false }
		gap          = func(c *leftoverCase) { c.topic.Compacted, c.topic.partitions[0].end = true, 2 }
		marker       = func(c *leftoverCase) { c.topic.partitions[0].markersAndAborted = 1 }
		noTopic      = func(c *leftoverCase) { c.topic = topic{name: "t"} }
		inPart       = func(c *leftoverCase) { c.row.inexact = headersMayDiffer | valueMayDiffer }
		marked       = func(c *leftoverCase) { c.row.state &^= isUnmarked }
		failed       = func(c *leftoverCase) { c.row.state |= isFailedOrSkipped }
		noID         = func(c *leftoverCase) { c.row.ids = 0 }
		unique       = func(c *leftoverCase) { c.row.ids |= hasUniqueID }
		byHand       = func(c *leftoverCase) { c.row.history |= wasSkippedByOperator }
		shaped       = func(f routingFacts) leftoverChange { return func(c *leftoverCase) { c.row.routing |= f } }
	)
	expired := func(c *leftoverCase) {
		c.topic.Retention, c.topic.partitions[0] = time.Hour, partition{start: 1, end: 1}
	}
	inWindow := func(c *leftoverCase) {
		c.topic.partitions[0] = partition{windowStart: 1, end: 3, recordCount: 1, markersAndAborted: 1}
	}
	ofEarlierRow := func(c *leftoverCase) {
		ofLaterRow(c)
		c.record.numericID, c.record.kafkaMillis = 6, c.row.kafkaMillis-5000
	}
	recentCopy := func(c *leftoverCase) {
		c.more = []entry{{fingerprint: c.record.fingerprint, kafkaMillis: c.due, at: recordLocation{offset: 1}}}
	}
	onlyMarker := func(c *leftoverCase) {
		c.record.key = 13
		c.row.routing |= hasNullValue
		marker(c)
	}

	for name, c := range map[string]struct {
		changes with
		status  Status
		want    leftoverAction
	}{
		"an equal record":             {with{bySweeper}, Delivered, actionDelete},
		"a redriven row":              {with{marked}, Delivered, actionDelete},
		"no id":                       {with{noID}, Delivered, actionReport},
		"a header's column is gone":   {with{inPart, otherHeaders}, Delivered, actionDelete},
		"the value's column is gone":  {with{inPart, otherValue}, Delivered, actionReport},
		"a time of another zone":      {with{recent}, Delivered, actionKeep},
		"a recent repair":             {with{recent, repaired}, Delivered, actionDelete},
		"no time":                     {with{noTime}, Delivered, actionDelete},
		"no time, a recent repair":    {with{noTime, recent, repaired, inPart, otherHeaders}, Delivered, actionKeep},
		"no time, a recent copy":      {with{noTime, recentCopy}, Delivered, actionKeep},
		"an old sender's":             {with{beforeStart, bySweeper}, Delivered, actionReport},
		"an old sender's, in fix":     {with{beforeStart}, Delivered, actionDelete},
		"in flight":                   {with{is(kindInFlight)}, InFlight, actionKeep},
		"missing":                     {with{ofLaterRow}, Missing, actionReport},
		"a deleted topic":             {with{ofLaterRow, noTopic}, Missing, actionReport},
		"expired":                     {with{ofLaterRow, expired}, Expired, actionReport},
		"ignored":                     {with{shaped(matchesNoRule)}, Ignored, actionReport},
		"compacted":                   {with{ofLaterRow, gap}, Compacted, actionDelete},
		"compacted, no time":          {with{ofLaterRow, gap, noTime}, Compacted, actionReport},
		"compacted, before the start": {with{ofLaterRow, gap, beforeStart}, Compacted, actionReport},
		"compacted, but skipped":      {with{ofLaterRow, gap, byHand}, Compacted, actionKeepDiscarded},
		"compacted, an older record":  {with{ofEarlierRow, gap}, Missing, actionReport},
		"a commit marker":             {with{ofLaterRow, gap, marker}, Missing, actionReport},
		"a marker begins a window":    {with{ofLaterRow, gap, inWindow}, Compacted, actionDelete},
		"skipped, then sent, no id":   {with{byHand, noID}, Delivered, actionReport},
		"a tombstone and a marker":    {with{ofLaterRow, gap, onlyMarker}, Missing, actionReport},
		"marked as failed":            {with{ofLaterRow, failed, marked}, Skipped, actionKeep},
		"skipped by the policy":       {with{ofLaterRow, shaped(isPoison), failed}, Skipped, actionKeepDiscarded},
		"skipped for its size":        {with{ofLaterRow, shaped(isOversized)}, Skipped, actionKeepDiscarded},
		"skipped long ago":            {with{ofLaterRow, byHand, expired}, Expired, actionKeepDiscarded},
		"poison before the start":     {with{ofLaterRow, shaped(isPoison), beforeStart}, BeforeStart, actionReport},
		"a dead letter":               {with{is(kindDeadLetter)}, DeadLettered, actionKeepDiscarded},
		"a dead letter, no sweeper":   {with{is(kindDeadLetter), notSwept}, DeadLettered, actionReport},
		"erased":                      {with{otherValue}, Different, actionKeepDiscarded},
		"erased, in another zone":     {with{otherValue, older, unique}, Different, actionKeepDiscarded},
		"a reused id":                 {with{otherValue, older}, Different, actionReport},
		"a reused id, another zone":   {with{otherValue, recent}, Different, actionReport},
	} {
		r := joinLeftover(t, c.changes...)
		got := []int64{actionKeepDiscarded: r.Remaining().Discarded, actionReport: r.Remaining().Count,
			actionDelete: r.DeletableCount()}
		want := make([]int64, len(got))
		if c.want != actionKeep {
			want[c.want] = 1
		}
		if !slices.Equal(got, want) || r.Counts[c.status] != 1 {
			t.Errorf("%s: the fates are %v, want %v; the rows are %v", name, got, want, r.Counts)
		}

		r.GiveUp()
		if goes := c.want == actionReport || c.want == actionDelete; goes != (r.DeletableCount() == 1) {
			t.Errorf("%s: giving up deletes %d rows", name, r.DeletableCount())
		}
	}
}

func TestTheSweeperDeletesARowFromBeforeTheStartOnlyIfASnapshotHasPublishedIt(t *testing.T) {
	t.Parallel()
	for position, want := range map[string]int64{"snapshot:a.b:7": 1, "poll:a.b:7": 0, "": 0} {
		report := joinLeftover(t, func(c *leftoverCase) {
			c.row.historyCoverage, c.onlyOwn, c.record.facts = rulehistory.BeforeStart, true, facts{ids: hasID}
			(&recordIdentifier{runParams: &runParams{leftovers: &leftoverRun{}}}).setPositionFacts(&c.record, []byte(position))
		})
		if got := report.DeletableCount(); got != want {
			t.Errorf("with the position %q, %d rows are deletable", position, got)
		}
	}
}
