package watch

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/router"
)

// delayedSite has 20 rows, each committed half a second after a full one, and their records.
func delayedSite(t *testing.T, delay func(id int) time.Duration) *memorySite {
	s := newMemorySite(t)
	s.Since = s.Since.Truncate(time.Second).Add(500 * time.Millisecond)
	s.Matching.ID = Pair{Field{Part: "id"}, Field{Part: headerPrefix + "id"}}
	for id := range 20 {
		s.insert(id, id, "a", "{}")
		s.send(id, "a", "{}", "id", fmt.Sprint(id))
		s.records[id].Timestamp = s.at(id).Add(delay(id))
	}
	return s
}

func TestATimestampThatWasCopiedFromTheRowIsNoDelay(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		delay, ofFirst                 time.Duration
		appended, tableOnly, inSeconds bool
		measured                       bool
		late                           int64
	}{
		"the commit time":                  {},
		"the time column":                  {delay: -3 * ms},
		"the time column, rounded up":      {delay: 500 * ms},
		"commit times in whole seconds":    {delay: 20 * ms, inSeconds: true},
		"the commit time without a binlog": {delay: 20 * ms, tableOnly: true},
		"one old record has a new time":    {ofFirst: time.Hour, late: 1},
		"the time of sending":              {delay: 20 * ms, measured: true},
		"one is sent at once":              {delay: 20 * ms, ofFirst: -20 * ms, measured: true},
		"seconds later without a binlog":   {delay: 2000 * ms, tableOnly: true, measured: true},
		"the broker's time":                {appended: true, measured: true},
	} {
		s := delayedSite(t, func(id int) time.Duration { return c.delay + c.ofFirst*time.Duration(count(id == 0)) })
		for i, row := range s.rowList {
			row.FromBinlog = !c.tableOnly
			if c.inSeconds {
				row.Micros -= row.Micros % 1e6
			}
			if c.appended {
				s.records[i].BlockTimestamp = s.records[i].Timestamp
			}
		}

		r, _ := s.round()
		admits := strings.Contains(fmt.Sprint(r.Notes), "the delay cannot be measured")
		if r.Counts.Delivered != 20 || (r.Delay != nil) != c.measured || admits == c.measured || r.Counts.Late != c.late {
			t.Errorf("%s: %+v", name, r)
		}
	}
}

func TestARowThatWasSeenWaitingIsLateWhateverItsTimestamp(t *testing.T) {
	t.Parallel()
	s := delayedSite(t, func(int) time.Duration { return 0 })
	p := s.topics.partitions[0]
	p.first = 1                                    // record 0 is found by looking back
	p.readAt = s.at(2).Add(s.Late).UnixMicro() + 1 // when rows 0 to 2 were overdue
	if r, found := s.round(); ids(found[Late]) != "12" || r.Delay != nil {
		t.Errorf("%+v %+v", r, found)
	}
}

func TestAPartialSampleIsNoReasonForANote(t *testing.T) {
	t.Parallel()
	s := delayedSite(t, func(int) time.Duration { return time.Second })
	s.Matching.partial = true
	if r, _ := s.round(); strings.Contains(fmt.Sprint(r.Notes), "match no row") {
		t.Error(r.Notes)
	}
}

func TestRuleTopicsLeaveOutDeadLetters(t *testing.T) {
	t.Parallel()
	rules, err := router.New(router.Options{Rules: []router.Rule{
		{Table: "shop.o", Preset: "outbox"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	topics := RuleTopics{Uses: rules.Topics(), Reserved: map[string]string{"outbox.event.dead": "dead letters"}}
	got := topics.among([]string{"bills", "outbox.event.dead", "outbox.event.order"})
	if !slices.Equal(got, []string{"outbox.event.order"}) {
		t.Error(got)
	}
}
