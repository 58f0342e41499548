package verify

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
)

// middle is a row of topic a. Its key has an older row and a newer one.
const middle = 600

var brief = Request{StopsAtFirstRecord: true}

// mishaps happen to one row.
var mishaps = []func(s *scene, n int){
	(*scene).lose, (*scene).correct, (*scene).repair, (*scene).repair, (*scene).deadLetter, (*scene).abort,
	func(s *scene, n int) { s.rows[n].at = time.Time{} },
	func(s *scene, n int) { s.rows[n].topic = "absent" },
	func(s *scene, n int) { s.rows[n].era = rulehistory.BeforeSnapshot },
	func(s *scene, n int) { s.edit(n, func(r *sceneRow) { r.alien = true }) },
	func(s *scene, n int) { s.edit(n, func(r *sceneRow) { r.key += " moved" }) },
}

func randomScene(t *testing.T, random *rand.Rand) (s *scene, harmed []int) {
	s = newScene(t)
	s.headers = []string{"both", "both", "id", "key", "none"}[random.IntN(5)]
	for _, circumstance := range []func(){
		func() { s.shiftZone(time.Duration(random.IntN(27)-12) * time.Hour) },
		func() { s.addPartitionAt(random.IntN(sceneRows)) },
		func() { s.compacted = true },
		func() { s.expired = random.Int64N(100) },
		s.snapshot,
	} {
		if random.IntN(4) == 0 {
			circumstance()
		}
	}

	harmed = random.Perm(sceneRows)[:6]
	for _, n := range harmed {
		for range 1 + random.IntN(3) {
			mishaps[random.IntN(len(mishaps))](s, n)
		}
	}
	s.publish()
	return s, harmed
}

func TestALookUpFindsTheStatusesOfAFullRead(t *testing.T) {
	t.Parallel()
	seen, shorter := map[Status]int{}, 0
	for seed := range uint64(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			s, harmed := randomScene(t, random)
			hints := OffsetHints{} // those of other rows mislead

			for _, n := range harmed {
				others := random.Perm(sceneRows)[:1+random.IntN(5)]
				for _, rows := range [][]int{{n}, others, append(others, n, harmed[0])} {
					rows = slices.Compact(slices.Sorted(slices.Values(rows)))
					bounded, full := s.newRun(Request{StopsAtFirstRecord: random.IntN(5) > 0}, rows...), s.newRun(Request{}, rows...)
					bounded.planner.hints = hints

					got, want := s.lookUp(bounded), s.readAll(full)
					if len(got) != len(rows) || !slices.Equal(statusesOf(got), statusesOf(want)) {
						t.Fatalf("rows %v:\n got %q\nwant %q", rows, statusesOf(got), statusesOf(want))
					}
					for i, f := range got {
						seen[f.Status]++
						if f.Copies > want[i].Copies && f.Status == Delivered {
							t.Errorf("a record of row %s was read twice", f.ID)
						}
					}
					if recordsRead(bounded, "a", "b") < recordsRead(full, "a", "b")/4 {
						shorter++
					}
				}
			}
		})
	}

	t.Logf("%d short reads, and the statuses %v", shorter, seen)
	for _, status := range []Status{Delivered, Missing, Different, Unknown, DeadLettered, Expired, Compacted} {
		if seen[status] == 0 || shorter == 0 {
			t.Errorf("the scenes have %d rows that are %s, and %d short reads", seen[status], status, shorter)
		}
	}
}

func TestAPartOfATopicSettlesOnlyDeliveredRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		arrange func(*scene)
		want    Status
	}{
		"unread offsets are no compaction": {func(s *scene) {
			s.compacted = true
			s.records = s.records[middle-100 : middle+300] // each key once
			s.edit(middle+2, func(r *sceneRow) { r.key = s.rows[middle].key })
			s.lose(middle)
		}, Missing},
		"compacted": {func(s *scene) { s.compacted = true }, Compacted},
		"the record is at the end": {func(s *scene) {
			s.lose(middle)
			s.repair(middle)
		}, Delivered},
		"corrected": {func(s *scene) { s.correct(middle) }, Different},
		"corrected and repaired": {func(s *scene) {
			s.correct(middle)
			s.repair(middle)
		}, Delivered},
		"dead letter": {func(s *scene) { s.deadLetter(middle) }, DeadLettered},
		"repaired dead letter": {func(s *scene) {
			s.deadLetter(middle)
			s.repair(middle)
		}, Delivered},
		"an equal row has a record, and this one a dead letter": {func(s *scene) {
			s.headers = "key"
			s.records = append(s.records, sceneRow{sample: s.rows[middle].sample, at: time.Now(), fromTable: true, dead: true})
		}, DeadLettered},
		"an old sender may have published it": {func(s *scene) {
			s.records[0].alien, s.rows[middle].era = true, rulehistory.AroundStart
			s.lose(middle)
		}, BeforeStart},
		"only the first record shows an earlier relay": {func(s *scene) {
			for i := range s.records {
				s.records[i].fromTable = i > 0
			}
			s.rows[middle].era = rulehistory.BeforeSnapshot
			s.lose(middle)
		}, Missing},
		"the first record that is read is not the oldest": {func(s *scene) {
			s.expired, s.records = 10, slices.Delete(s.records, middle-100, middle+1)
		}, Missing},
		"aborted":         {func(s *scene) { s.abort(middle) }, Missing},
		"eastern zone":    {func(s *scene) { s.shiftZone(14 * time.Hour) }, Delivered},
		"western zone":    {func(s *scene) { s.shiftZone(-12 * time.Hour) }, Delivered},
		"added partition": {func(s *scene) { s.addPartitionAt(sceneRows) }, Delivered},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			c.arrange(s)
			s.publish()

			for _, misled := range []bool{false, true} {
				pending := !s.rows[middle].failed && s.rows[middle].era != rulehistory.BeforeSnapshot // that row is deleted
				r := s.newRun(Request{StopsAtFirstRecord: true, OnlyUnmarked: pending}, middle)
				r.store.targets.targets[0].found = misled // as after a collision
				if got := s.lookUp(r); len(got) != 1 || got[0].Status != c.want {
					t.Errorf("misled %t: got %q, want %s", misled, statusesOf(got), c.want)
				}
			}
		})
	}
}

func TestALookUpWidensOnlyTheTopicsOfOpenRows(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.lose(1)
	s.rows[3].topic = "absent"
	s.publish()

	for _, rows := range [][]int{{0}, {middle}, {sceneRows - 2}, {0, 1000}, {1, middle}, {3, middle}} {
		r := s.newRun(brief, rows...)
		s.lookUp(r)
		if n := recordsRead(r, "a"); n == 0 || n > int64(sceneRows/20*len(rows)) {
			t.Errorf("rows %v: read %d of %d records", rows, n, sceneRows/2)
		}
	}
}

func TestRoundsReadAboutTheirOwnRecords(t *testing.T) {
	t.Parallel()
	for name, arrange := range map[string]func(*scene){
		"stranded":        func(*scene) {},
		"snapshot":        (*scene).snapshot,
		"eastern zone":    func(s *scene) { s.shiftZone(9 * time.Hour) },
		"western zone":    func(s *scene) { s.shiftZone(-8 * time.Hour) },
		"added partition": func(s *scene) { s.addPartitionAt(middle) },
	} {
		s := newScene(t)
		arrange(s)
		s.publish()

		var read int64
		hints := OffsetHints{}
		for rows := range slices.Chunk(slices.Sorted(slices.Values(rand.Perm(sceneRows))), 150) {
			r := s.newRun(brief, rows...)
			r.planner.hints = hints
			s.lookUp(r)
			read += recordsRead(r, "a", "b")
		}
		if read < sceneRows || read > 3*sceneRows {
			t.Errorf("%s: read %d records for %d rows", name, read, sceneRows)
		}
	}
}

func namedRow(s *scene, n int) Request {
	named := outboxread.NewIDSelection(loss.Rows{Table: "shop.outbox_0", IDs: loss.NewIDs(s.rows[n].id)})
	return Request{IDs: named, Strict: true, StopsAtFirstRecord: true}
}

func TestAHaltedRowIsNotLookedForBeforeItsCommit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		arrange      func(*scene)
		ruleSetsTime bool
		want         Status
		age          time.Duration // of the oldest record that may be read, at the commit
	}{
		"not sent yet":         {arrange: func(s *scene) { s.expired = 10 }, want: Missing, age: clockSkewMargin},
		"sent by an early fix": {arrange: func(s *scene) { s.repair(middle) }, want: Delivered, age: clockSkewMargin},
		"western zone": {arrange: func(s *scene) { s.shiftZone(-8 * time.Hour) },
			want: Missing, age: clockSkewMargin},
		"compacted": {arrange: func(s *scene) { s.compacted = true }, want: Compacted, age: maxZoneDifference},
		"sent with an old timestamp": {arrange: func(s *scene) {
			s.rows[middle].at = s.rows[middle-120].at
			s.records = append(s.records[:middle-60], s.rows[middle])
		}, ruleSetsTime: true, want: Delivered, age: 2*time.Hour + clockSkewMargin},
	} {
		s := newScene(t)
		q := namedRow(s, middle)
		q.Halted.Since = s.rows[middle].at
		s.lose(middle)
		c.arrange(s)
		s.publish()

		r := s.newRun(q, middle)
		r.tables.list[0].ruleSetsTime = c.ruleSetsTime
		if got := s.lookUp(r); got[0].Status != c.want {
			t.Errorf("%s: got %q, want %s", name, statusesOf(got), c.want)
		}

		ends, err := r.EndOffsets(t.Context(), []string{"a"})
		sandbox.Require(t, err)
		for n, p := range r.topics.list[0].partitions {
			if p.recordCount > 0 && p.firstMillis < q.Halted.Since.Add(-c.age).UnixMilli() {
				t.Errorf("%s: read a record from %v before the commit", name, q.Halted.Since.Sub(time.UnixMilli(p.firstMillis)))
			}
			if p.end != ends["a"][n] { // a repair watches the partition from there
				t.Errorf("%s: partition %d ends at %d, want %d", name, n, p.end, ends["a"][n])
			}
		}
	}
}

func TestARepairDoesNotHideThatTheRelayHasPublishedARow(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.records = s.records[:middle+1]
	s.repair(middle)
	s.shiftZone(30 * time.Minute)
	s.publish()

	if got := s.lookUp(s.newRun(namedRow(s, middle), middle)); !got[0].PublishedByRelay {
		t.Errorf("got %+v, want the relay's record", got)
	}
}

func TestAComparisonCountsCopiesAndSortsNoOtherRecords(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.compacted = true
	s.repair(1)
	s.publish()

	r := s.newRun(Request{}, 1, middle)
	got, sorted := s.lookUp(r), 0
	sandbox.Require(t, r.store.entries.each(t.Context(), func(*entry) error {
		sorted++
		return nil
	}, nil))
	if got[0].Copies != 2 || got[1].Status != Compacted || sorted > 10 {
		t.Errorf("sorted %d entries for %+v", sorted, got)
	}
}
