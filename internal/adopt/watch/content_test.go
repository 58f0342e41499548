package watch

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

var randomSenders = flag.Int("random-senders", 120, "the number of seeds of TestAHealthySenderIsNeverCalledLossy")

// randomSender fills a site with rows whose payloads have numbers in the range of the row ids, and with their records.
func randomSender(s *memorySite, r *rand.Rand, lose func(row int) bool) {
	rows, first := 1+r.IntN([]int{8, 60, 600}[r.IntN(3)]), []int{1, 1, 40, 500_000}[r.IntN(4)]
	perOrder, copies := 1+r.IntN(4), 1+r.IntN(5)/4
	kinds := []func(n int) any{
		func(int) any { return first + r.IntN(rows) },
		func(int) any { return first + r.IntN(3*rows) },
		func(int) any { return 1 + r.IntN(3) },
		func(n int) any { return first + n/perOrder },
		func(n int) any { return first + n + 1 },
		func(n int) any { return first + rows - 1 - n },
		func(n int) any { return []string{`"CREATED"`, `"PAID"`, `"SHIPPED"`}[n%3] },
		func(int) any { return r.IntN(20) > 0 },
	}
	names := []string{"id", "customerId", "orderId", "total", "eventId", "status"}
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	var members []func(int) any
	for range 1 + r.IntN(len(names)) {
		members = append(members, kinds[r.IntN(len(kinds))])
	}
	keyed, headed, format := r.IntN(3) > 0, r.IntN(4), r.IntN(4)
	for n := range rows {
		var parts []string
		for i, member := range members {
			parts = append(parts, fmt.Sprintf("%q: %v", names[i], member(n)))
		}
		order := fmt.Sprint(first + n/perOrder)
		s.insert(3*n, first+n, order, "{"+strings.Join(parts, ", ")+"}")
		slices.Reverse(parts)
		value := "{" + strings.Join(parts, ",") + "}"
		switch format {
		case 0:
			value = fmt.Sprintf(`{"sentAt": %d, "payload": %q}`, r.IntN(rows), value)
		case 1: // so the content differs
			value = fmt.Sprintf(`{"sentAt": %d, %s`, n, value[1:])
		}
		headers := [][]string{{"id", fmt.Sprint(first + n)}, {"id", order}, nil, nil}[headed]
		for range copies * count(!lose(n)) {
			s.send(3*n+1, order[:len(order)*count(keyed)], value, headers...)
		}
	}
}

func TestAHealthySenderIsNeverCalledLossy(t *testing.T) {
	t.Parallel()
	matched := 0
	for seed := range uint64(*randomSenders) {
		s := newMemorySite(t)
		randomSender(s, rand.New(rand.NewPCG(seed, 1)), func(int) bool { return false })
		if !s.choose() {
			continue
		}
		matched++
		if r, _ := s.round(); r.Counts.Missing+r.Counts.Reordered > 0 {
			t.Errorf("seed %d: %+v by %+v; the first record is %s", seed, r.Counts, s.Matching, s.records[0].Value)
		}
	}
	t.Logf("%d of %d senders could be checked", matched, *randomSenders)
	if 3*matched < 2**randomSenders {
		t.Error("too few could be checked to prove anything")
	}
}

func TestALossySenderNeverGetsAnAllClear(t *testing.T) {
	t.Parallel()
	for seed := range uint64(*randomSenders) {
		s := newMemorySite(t)
		randomSender(s, rand.New(rand.NewPCG(seed, 2)), func(n int) bool { return n == 1 || seed%2 == 0 && n%4 > 0 })
		if len(s.rowList) < 2 || !s.choose() {
			continue
		}
		if r, _ := s.round(); r.Proved() && !r.Wrong() {
			t.Errorf("seed %d: %+v by %+v", seed, r.Counts, s.Matching)
		}
	}
}

const paid = `{"status": "PAID"}`

// equalRows returns a site with five equal rows, of which some are sent, between two others.
func equalRows(t *testing.T, sent ...int) *memorySite {
	s := newMemorySite(t)
	s.insert(0, 0, "", `{"n": 0}`)
	s.send(1, "", `{"n": 0}`)
	for id := 1; id <= 5; id++ {
		s.insert(10*id, id, "", paid)
	}
	for _, id := range sent {
		s.send(10*id+1, "", paid)
	}
	s.insert(60, 6, "", `{"n": 6}`)
	s.send(61, "", `{"n": 6}`)
	if !s.choose() || !s.Matching.ByContent {
		t.Fatalf("%+v", s.Matching)
	}
	return s
}

func ids(findings []Finding) (all string) {
	for _, f := range findings {
		all += f.ID
	}
	return all
}

func TestEqualPayloadsAreCounted(t *testing.T) {
	t.Parallel()
	r, found := equalRows(t, 1, 3, 5).round()
	if ids(found[Missing]) != "24" || !strings.HasPrefix(found[Missing][0].Detail, "2 of 5 rows") {
		t.Errorf("%+v", found)
	}
	if r.Counts.OnlyCounted != 3 || !strings.Contains(fmt.Sprint(r.Notes), "a repeat can hide a loss") {
		t.Errorf("%+v", r)
	}
	if r, _ := equalRows(t, 1, 2, 3, 4, 5).round(); !r.Proved() || r.Wrong() {
		t.Errorf("all were sent: %+v", r)
	}
	if r, _ := equalRows(t, 1, 2, 4, 5, 5, 5).round(); r.Proved() {
		t.Errorf("repeats hide a loss: %+v", r)
	}
}

func TestARecordFromBeforeThePeriodHidesNoLoss(t *testing.T) {
	t.Parallel()
	for before, want := range map[int]Kind{-100: Missing, -5: Unknown} {
		if _, found := equalRows(t, before, 1, 2, 4, 5).round(); ids(found[want]) != "3" {
			t.Errorf("%d: %+v", before, found)
		}
	}
}

func TestTheBacklogOfEqualRowsIsNotMissing(t *testing.T) {
	t.Parallel()
	s := newMemorySite(t)
	for id := range 10 { // at once, so that their times do not show which were sent
		s.insert(0, id, "", fmt.Sprintf(`{"n": %d}`, id%2))
		if id < 5 {
			s.send(1, "", fmt.Sprintf(`{"n": %d}`, id%2))
		}
	}
	s.choose()
	if r, _ := s.round(); r.Counts.Missing != 0 || r.Counts.Waiting != 5 {
		t.Errorf("%+v", r)
	}
}

func TestALossAmongEqualRowsStaysUntilItIsSent(t *testing.T) {
	t.Parallel()
	s := equalRows(t, 1, 2, 4, 5)
	s.Follow = true
	s.round()
	s.insert(70, 7, "", paid)
	s.send(71, "", paid)
	if r, found := s.round(); r.Counts.Missing != 1 || r.Counts.Delivered != 7 || len(found) > 0 {
		t.Errorf("%+v %+v", r, found)
	}
	s.send(80, "", paid)
	if r, found := s.round(); r.Counts.Missing != 0 || r.Counts.Delivered != 8 || ids(found[Late]) != "3" {
		t.Errorf("%+v %+v", r, found)
	}
}

func TestAPayloadThatTheSenderChangesIsNotMissing(t *testing.T) {
	t.Parallel()
	s := newMemorySite(t)
	for id := range 20 {
		payload, order := fmt.Sprintf(`{"total": "%d.50"}`, id), fmt.Sprint("order-", id)
		s.insert(id, id, order, payload)
		switch id {
		case 3:
			s.send(id, order, `{"masked": true}`)
		case 7:
		default:
			s.send(id, order, payload)
		}
	}
	s.choose()
	if _, found := s.round(); ids(found[Unknown]) != "3" || ids(found[Missing]) != "7" {
		t.Errorf("%+v", found)
	}
}

func TestTooManyEqualRowsAreUnknown(t *testing.T) {
	t.Parallel()
	s := newMemorySite(t)
	for id := range maxEqual + 10 {
		s.insert(0, id, "", paid)
		s.send(1, "", paid)
	}
	s.choose()
	if r, _ := s.round(); r.Counts.Unknown != maxEqual+10 || r.Counts.Rows != r.Counts.Unknown {
		t.Errorf("%+v", r)
	}
}

func TestAFewRecordsWithAnIDDoNotMakeTheOthersMissing(t *testing.T) {
	t.Parallel()
	s := newMemorySite(t)
	for id := range 62 {
		order := fmt.Sprint("order-", id%10)
		s.insert(3*id, id, order, paid)
		if id < 60 {
			s.send(3*id, order, paid)
		} else { // after a takeover
			s.send(3*id, order, paid, "id", fmt.Sprint(id))
		}
	}
	s.choose()
	if r, _ := s.round(); r.Counts.Delivered != 62 {
		t.Errorf("%+v by %+v", r, s.Matching)
	}
}

func TestContentIsMatchedBesideABusierProducer(t *testing.T) {
	t.Parallel()
	s := newMemorySite(t)
	for id := range 60 {
		order, payload := fmt.Sprint("order-", id/3), fmt.Sprintf(`{"total": "%d.50"}`, id)
		s.insert(id, id, order, payload)
		if id != 7 {
			s.send(id, order, payload)
		}
		for n := range 4 {
			s.send(id, fmt.Sprint("user-", n), fmt.Sprintf(`{"click": %d}`, id))
		}
	}
	if !s.choose() {
		t.Fatal("it refuses")
	}
	if r, found := s.round(); ids(found[Missing]) != "7" || !strings.Contains(fmt.Sprint(r.Notes), "match no row") {
		t.Errorf("%+v %+v", r, found)
	}
}
