package verify_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/fix"
)

var lives = flag.Uint64("lives", 2400, "how many sequences TestABadRowHasOneFate draws")

// The router, the comparison, the states of the dead letters and fix are the real ones. The table, the broker and the
// relay are those of life_world_test.go. The model is only what the operator has done, and what the topic has.
func TestABadRowHasOneFate(t *testing.T) {
	t.Parallel()
	const parts = 8 // each reports its first failure
	for part := range uint64(parts) {
		t.Run(fmt.Sprint(part), func(t *testing.T) {
			t.Parallel()
			drawLives(t, part, parts)
		})
	}
}

func drawLives(t *testing.T, first, step uint64) {
	synctest.Test(t, func(t *testing.T) {
		for seed := first; seed < *lives; seed += step {
			l := &life{t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 1))}
			var err error
			l.world, err = newWorld(draw(l, lifeRules...), draw(l, "halt", "halt", "skip", "dead_letter", "park", "park"))
			l.require(err)
			l.uuids, l.maxIDs = draw(l, false, false, true), draw(l, 2, 2, 100)
			l.run()
		}
	})
}

// life is one sequence.
type life struct {
	*world

	t      *testing.T
	seed   uint64
	random *rand.Rand
	// unsettled is set from a kill until the next whole fix. A published row may still be listed meanwhile.
	unsettled bool
	// These apply to the rows that are inserted while they are set.
	snapshotting, reusingIDs bool
}

func draw[T any](l *life, choices ...T) T { return choices[l.random.IntN(len(choices))] }

func (l *life) note(format string, args ...any) {
	l.journal = append(l.journal, fmt.Sprintf(format, args...))
}

func (l *life) expect(holds bool, format string, args ...any) {
	if !holds {
		l.t.Fatalf("seed %d, %s, %s:\n%s\n=> %s", l.seed, l.rule, l.policy, strings.Join(l.journal, "\n"),
			fmt.Sprintf(format, args...))
	}
}

func (l *life) require(err error) { l.expect(err == nil || errors.Is(err, errKilled), "%v", err) }

func (l *life) run() {
	if l.policy == "skip" {
		l.snapshotting, l.reusingIDs = draw(l, true, false, false), draw(l, !l.uuids, false, false)
	}
	if l.snapshotting || l.reusingIDs {
		l.note("a filtered snapshot reads the next rows: %t; they reuse ids: %t", l.snapshotting, l.reusingIDs)
		l.skipMany()
		l.skipStall()
		l.snapshotting, l.reusingIDs = false, false
	}
	if draw(l, true, false, false) { // an earlier incident
		l.skipMany()
		l.skipStall()
		l.killedFix()
		l.fixAll()
	}
	for range 3 {
		l.insert()
	}
	for range 10 {
		time.Sleep(time.Minute)
		before := len(l.journal)
		draw(l, l.insert, l.correct, l.correct, l.correct, l.delete, l.delete, l.fixAll, l.fixAll, l.killedFix, l.giveUp,
			l.redrive, l.replayOne, l.discard, l.loseTopic, l.raiseLimit, l.endBadDeploy, l.skipMany, l.skipStall)()
		if len(l.journal) > before { // otherwise it has found nothing to do
			l.checkReaders()
		}
	}

	for rounds := 0; len(l.problems()) > 0; rounds++ {
		l.expect(rounds < len(l.rows)+3, "the problems have no end: %v", l.problems())
		l.fixAll()
		l.giveUp()
	}
	l.checkReaders()
}

func (l *life) insert() {
	l.insertWith(draw(l, sound, sound, sound, nullKey, badTopic, badHeaders, large, large, huge, misspelled))
}

func (l *life) insertWith(c cause) {
	row := &lifeRow{id: strconv.Itoa(len(l.rows) + 1), key: draw(l, "a", "a", "b"), inserted: c, now: c}
	row.written, row.transaction = time.Now(), lifeServer+":"+row.id
	if l.uuids {
		row.id = fmt.Sprintf("%08x-0000-4000-8000-%012s", l.random.Uint32(), row.id)
	}
	row.inSnapshot, row.reusesID = l.snapshotting, l.reusingIDs
	if row.reusesID {
		l.require(l.writeOlderRecord(row))
	}
	l.note("insert row %s, key %s: %s", row.id, row.key, c)
	l.rows = append(l.rows, row)
	l.runRelay()
}

// correct leaves a row alone that can be published as it is, since that would be an edit of a sound row.
func (l *life) correct() {
	if row := draw(l, l.rows...); !row.deleted && !l.fits(row.now) {
		l.note("correct row %s", row.id)
		row.now = sound
	}
}

func (l *life) delete() {
	row := draw(l, l.rows...)
	l.note("delete row %s", row.id)
	row.deleted = true
}

// raiseLimit is the other way to remove that cause, so it is taken only while no such row is corrected.
func (l *life) raiseLimit() {
	if !slices.ContainsFunc(l.rows, func(r *lifeRow) bool { return r.inserted == large && r.now == sound }) {
		l.note("raise the topic's limit")
		l.limit = deadLimit
		l.runRelay()
	}
}

func (l *life) loseTopic() {
	l.note("lose the topic")
	l.topics["orders"] = nil
	lost := loss.Loss{Reason: loss.KafkaTruncated, From: l.rows[0].written.Add(-time.Hour), Topics: []string{"orders"}}
	l.stored.Losses = l.stored.Losses.Add(lost, time.Now())
}

func (l *life) job(q fix.Request) *fix.Job {
	return &fix.Job{
		Request: q, Config: new(config.Config), Relay: l.world, Source: lifeSource{w: l.world}, Operator: l.world,
		CompleteCommand: strings.Clone,
	}
}

func (l *life) problems() []problem.Problem {
	st, err := l.Status()
	l.require(err)
	return st.Problems
}

func (l *life) fixEach() {
	for _, p := range l.problems() {
		l.note("fix %s", p.Code)
		outcome, err := l.job(fix.Request{ID: p.ID}).Run(l.t.Context())
		l.require(err)
		if p.Code == problem.RowsSkipped && outcome.Found && l.fuse < 0 {
			l.checkSkipped()
		}
		if p.Code == problem.TopicStalled && l.stalls() && l.halt == nil && l.fuse < 0 {
			isJunk := func(r *lifeRow) bool { return r.stalled && !l.publishable(r) }
			l.expect(slices.ContainsFunc(l.rows, isJunk), "fix has left a stall of corrected rows")
		}
	}
}

// checkSkipped follows a whole fix of the skipped rows.
func (l *life) checkSkipped() {
	hasReason := l.halt != nil || l.stalls() // to stay open
	for n, row := range l.rows {
		lacks := !l.inKafka(row)
		hasReason = hasReason || lacks || row.deleted

		// The relay may yet publish a row after its checkpoint. Only a listed id shows that it has skipped one.
		inDoubt := l.inFlight(n) && (row.now == row.inserted || row.unlisted)
		left := l.listedAsSkipped(row) && lacks && !row.deleted && l.fits(row.now)
		l.expect(!left || inDoubt || l.isUnidentifiable(row), "fix has left the skipped row %s", row.id)
	}
	l.expect(hasReason || len(l.stored.Skipped) == 0, "Kafka has all rows, but they stay listed as skipped")
}

// isUnidentifiable reports whether only the checksum of the unlisted ids could show that a row was skipped, and other
// rows keep the checksum from matching. fix must then leave the problem open.
func (l *life) isUnidentifiable(r *lifeRow) bool {
	span := l.stored.Skipped.Of(lifeTable).Trail.Span()
	spoilsSum := func(other *lifeRow) bool {
		if l.listedAsSkipped(other) {
			return other.unlisted && other.deleted
		}
		publishedByRelay := other.inserted == sound && l.inKafka(other)
		return !publishedByRelay && (span.IsZero() || span.Has(other.id))
	}
	return r.unlisted && (r.inSnapshot || r.reusesID) && slices.ContainsFunc(l.rows, spoilsSum)
}

// skipMany is an incident with more rows than the list has ids. The table keeps the junk of earlier ones.
func (l *life) skipMany() {
	if l.policy != "skip" && l.policy != "halt" {
		return
	}
	c := misspelled
	if l.policy == "skip" {
		c = draw(l, misspelled, badHeaders, large)
	}

	for range 4 {
		l.insertWith(c)
		if row := l.rows[len(l.rows)-1]; !l.fits(c) && draw(l, true, true, true, true, false) {
			l.note("correct row %s", row.id)
			row.now = sound
		}
	}
}

func (l *life) skipStall() {
	if l.stalls() {
		l.note("skip the topic")
		l.require(l.SkipTopic(missingTopic, nil))
	}
}

func (l *life) fixAll() {
	l.fixEach()
	l.unsettled = false

	var first *lifeRow
	for _, row := range slices.Backward(l.rows) {
		if e := l.letterOf(row); e != nil && e.State.IsPending() {
			first = row
		}
	}
	l.expect(first == nil || !l.publishable(first), "fix has left %+v", first)
}

func (l *life) killedFix() {
	l.fuse, l.unsettled = l.random.IntN(4), true
	l.note("kill the next after %d changes", l.fuse)
	l.fixEach()
	l.fuse = -1
}

// giveUp agrees to discard those rows of a problem that cannot be published.
func (l *life) giveUp() {
	problems := l.problems()
	if len(problems) == 0 {
		return
	}
	p := draw(l, problems...)
	if p.Code == problem.TopicStalled && l.halt != nil { // fix says to end the halt first
		p = problems[0]
	}
	if p.Code == problem.RowsSkipped && (l.halt != nil || l.stalls()) && draw(l, true, true, false) {
		p = problems[0] // fix may say to resolve the halt or the stall first
	}
	l.note("give up %s", p.Code)

	for _, row := range l.rows {
		e := l.letterOf(row)
		named := map[problem.Code]bool{
			problem.PoisonRow:    l.halt != nil && l.halt.ID == row.id && !l.publishable(row),
			problem.TopicStalled: row.stalled && !l.publishable(row),
			problem.RowsSkipped:  l.listedAsSkipped(row) && (row.deleted || !l.fits(row.now) || l.isUnidentifiable(row)),
			problem.DeadLetters:  e != nil && e.State.IsPending() && !l.publishable(row),
			problem.PossibleLoss: row.first > 0 && row.deleted && row.inserted != sound,
		}
		if named[p.Code] && !l.inKafka(row) {
			row.givenUp, row.unordered = true, true
		}
	}
	_, err := l.job(fix.Request{ID: p.ID, GiveUp: true}).Run(l.t.Context())
	l.require(err)
}

// endBadDeploy adds several rows that cannot be published, corrects or deletes some, and ends all with one command.
func (l *life) endBadDeploy() {
	if l.policy != "halt" {
		return
	}
	for range 4 {
		l.insertWith(draw(l, sound, nullKey, badTopic, badHeaders, large, huge))
	}
	if l.halt == nil {
		return
	}

	givesUp := draw(l, true, false)
	for _, row := range l.rows[l.passed:] {
		if !l.fits(row.inserted) && !row.deleted {
			row.now, row.deleted = draw(l, sound, sound, row.now), draw(l, false, false, false, true)
			l.note("row %s is %s; deleted: %t", row.id, row.now, row.deleted)
		}
	}

	ahead := l.rows[l.passed:]
	l.crashesAfter = draw(l, -1, -1, 1, 2)
	l.note("fix, giving up all: %t; the relay crashes at its row %d", givesUp, l.crashesAfter)
	halt := slices.IndexFunc(l.problems(), func(p problem.Problem) bool { return p.Code == problem.PoisonRow })
	_, err := l.job(fix.Request{ID: l.problems()[halt].ID, GiveUp: givesUp, All: givesUp}).Run(l.t.Context())
	l.require(err)
	crashed := l.crashesAfter == 0
	l.crashesAfter = -1

	for _, row := range ahead {
		if givesUp && row.inserted != misspelled && !l.publishable(row) && !l.inKafka(row) {
			row.givenUp, row.unordered = true, true
		}
	}
	if l.halt != nil && !crashed {
		l.expect(!givesUp && !l.publishable(l.rows[l.passed]), "one command has left the halt at row %s", l.halt.ID)
	}
}

func (l *life) openLetters() fix.DeadLetters {
	q, err := lifeSource{w: l.world}.OpenDeadLetters(l.t.Context(), "dead")
	l.require(err)
	return q
}

func (l *life) redrive() {
	l.note("redrive")
	_, err := l.openLetters().Publish(l.t.Context(), deadletter.Plan{})
	l.require(err)
}

func (l *life) replayOne() {
	row, began := draw(l, l.rows...), time.Now()
	if row.deleted || l.isAnonymous(row) || !l.replay(row) {
		return
	}
	l.note("replay row %s", row.id)
	row.unordered = true
	_, err := l.job(fix.Request{}).FinishPublishing(l.t.Context(), fix.Published{Since: began})
	l.require(err)
}

func (l *life) discard() {
	row := draw(l, l.rows...)
	e := l.letterOf(row)
	if e == nil || !e.State.IsPending() || l.inKafka(row) {
		return
	}
	l.note("discard row %s", row.id)
	row.givenUp, row.unordered = true, true
	s := deadletter.Selection{Locations: []deadletter.Location{e.Location}}
	_, err := l.openLetters().Resolve(l.t.Context(), s, deadletter.Discarded, false)
	l.require(err)
}

func (l *life) fits(c cause) bool { return c == sound || c == large && l.limit == deadLimit }

// isAnonymous reports whether a row has a complete dead letter under a rule without an id. Nothing connects the two.
func (l *life) isAnonymous(r *lifeRow) bool {
	return l.rule == "no id" && (r.inserted == sound || r.inserted == large) && l.letterOf(r) != nil
}

func (l *life) publishable(r *lifeRow) bool {
	inTable := !r.deleted && l.fits(r.now) && !l.isAnonymous(r)
	return l.fits(r.inserted) || inTable
}

// letterOf returns what dead-letter list shows of a row, or nil.
func (l *life) letterOf(r *lifeRow) *deadletter.Entry {
	for _, message := range l.letters {
		if h := message.Record.Headers; string(h[len(h)-1].Value) == r.transaction+"#0" {
			progress, err := l.progress(l.t.Context(), "dead")
			l.require(err)
			return progress.Classify(message)
		}
	}
	return nil
}

// statuses returns what verify says, or with an id what trace does.
func (l *life) statuses(id string) map[string]verify.Status {
	q := verify.Request{ID: id, From: verify.FromAuto, ListedStatuses: verify.Statuses()}
	c, err := lifeSource{w: l.world}.Compare(l.t.Context(), q)
	l.require(err)
	defer c.Close()

	found := map[string]verify.Status{}
	l.require(c.Each(l.t.Context(), func(f verify.Finding) error {
		found[f.ID] = f.Status
		return nil
	}))
	l.expect(id != "" || len(found) == len(l.rows), "verify has found %v", found)
	return found
}

func (l *life) checkReaders() {
	verified := l.statuses("")
	for n, row := range l.rows {
		e, has, ahead := l.letterOf(row), l.inKafka(row), l.inFlight(n)
		waits, lost := e != nil && e.State.IsPending(), row.first > 0 && len(l.stored.Losses) > 0
		listed := waits || lost || ahead || l.listedAsSkipped(row)
		l.expect(has || listed || row.givenUp, "Kafka lacks row %s, which is neither listed nor given up", row.id)

		excused := e != nil && e.State.ExplainsMissingRow()
		traced := l.statuses(row.id)
		results := map[string]verify.Status{"verify": verified[row.id], "trace": traced[row.id]}
		// The trace takes the older record for an earlier publisher's; see isFromExistingPublisher.
		if row.inSnapshot && row.reusesID {
			delete(results, "trace")
		}
		for command, status := range results {
			const says = "%s calls row %s %s"
			l.expect(ahead || has == (status == verify.Delivered), says, command, row.id, status)
			if untraceable := l.isAnonymous(row) && row.now != row.inserted; !has && !untraceable {
				l.expect(excused == (status == verify.DeadLettered), says, command, row.id, status)
			}
		}

		if e != nil {
			l.expect(excused || row.first > 0, "row %s is listed as published, but never was", row.id)
			stale := excused && has && !l.unsettled && !l.isAnonymous(row)
			l.expect(!stale, "Kafka has row %s, but its dead letter has the state %d", row.id, e.State)
		}
	}
	l.checkOrder()
}

func (l *life) checkOrder() {
	if l.policy != "halt" && l.policy != "park" {
		return
	}
	previous := map[string]*lifeRow{}
	for _, row := range l.rows {
		if row.unordered || l.isAnonymous(row) && row.now != row.inserted {
			continue
		}
		if p := previous[row.key]; p != nil && row.first > 0 {
			l.expect(p.first > 0 && p.first < row.first, "row %s has overtaken row %s", row.id, p.id)
		}
		keyless := row.inserted == nullKey || row.inserted == badTopic
		if l.policy == "halt" || !keyless { // such a row parks nothing
			previous[row.key] = row
		}
	}
}
