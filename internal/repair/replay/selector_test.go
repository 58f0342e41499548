package replay

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// wantWarning fails unless the result has one warning with that text, or none for "".
func wantWarning(t *testing.T, r Result, text string, incomplete bool) {
	t.Helper()
	got := strings.Join(r.Warnings, "\n")
	if len(r.Warnings) != min(len(text), 1) || !strings.Contains(got, text) || r.Incomplete != incomplete {
		t.Errorf("warnings %q, incomplete %v; want %q, %v", r.Warnings, r.Incomplete, text, incomplete)
	}
}

func selectorOf(t *testing.T, q Request, polls bool) *selector {
	t.Helper()
	s, err := newSelector(q, polls)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func takeTopics(s *selector, topics ...string) (err error) {
	for _, topic := range topics {
		_, err = s.selectRow(&outboxread.Row{Ordered: true}, &router.Record{Topic: topic}, true, nil)
	}
	return err
}

func TestWhereRowsAreReadFrom(t *testing.T) {
	where := Request{Where: "id = 1"}
	for name, c := range map[string]struct {
		q     Request
		polls bool
		want  string
	}{
		"a time range":  {q: Request{Selection: outboxread.Selection{Since: time.Now()}}, want: "binlog"},
		"--ids alone":   {want: "table"},
		"--from binlog": {q: Request{Selection: where.Selection, From: FromBinlog}, want: "binlog"},
		"--from table":  {q: Request{From: FromTable}, want: "table"},
		"--where":       {q: where, want: "table"},
		"poll mode":     {polls: true, want: "table"},
	} {
		if got := selectorOf(t, c.q, c.polls).result.From; got != c.want {
			t.Errorf("%s: from the %s, want the %s", name, got, c.want)
		}
	}
}

func TestWhichRowsArePublished(t *testing.T) {
	for name, c := range map[string]struct {
		polls, ignored, unordered bool
		state                     outboxread.State
		only                      string
		err                       error
		taken                     bool
		warning                   string
	}{
		"unmarked in binlog mode":  {taken: true},
		"unmarked in poll mode":    {polls: true, warning: "has not marked"},
		"withdrawn in poll mode":   {polls: true, state: outboxread.UnknownStatus, warning: "has not marked"},
		"published in poll mode":   {polls: true, state: outboxread.Published, taken: true},
		"failed in poll mode":      {polls: true, state: outboxread.Failed, taken: true},
		"ignored":                  {ignored: true},
		"in key order":             {unordered: true, taken: true, warning: "not commit order"},
		"of the selected topic":    {only: "a", taken: true},
		"of another topic":         {only: "b"},
		"poison":                   {err: &router.Poison{Detail: "no key"}, warning: "no key"},
		"poison for another topic": {err: &router.Poison{Detail: "no key"}, only: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			s := selectorOf(t, Request{OnlyTopic: c.only}, c.polls)
			row := rowWith(1, "id")
			row.State, row.Ordered = c.state, !c.unordered
			taken, err := s.selectRow(row, &router.Record{Topic: "a"}, !c.ignored && c.err == nil, c.err)
			if err != nil || taken != c.taken || (s.result.Records == 1) != taken || (s.result.Ignored == 1) != c.ignored {
				t.Errorf("taken %v, error %v, result %+v", taken, err, s.result)
			}
			wantWarning(t, s.result, c.warning, false)
		})
	}
}

func TestAnErrorThatIsNotPoisonEndsTheReplay(t *testing.T) {
	down := errors.New("the registry is down")
	s := selectorOf(t, Request{OnlyTopic: "other"}, false)
	if taken, err := s.selectRow(new(outboxread.Row), new(router.Record), false, down); taken || !errors.Is(err, down) {
		t.Errorf("taken %v, error %v", taken, err)
	}
}

func TestAllPoisonIsCountedAndSomeIsListed(t *testing.T) {
	s := selectorOf(t, Request{}, false)
	for id := range 50 {
		s.selectRow(rowWith(id, "id"), new(router.Record), false, &router.Poison{ID: fmt.Sprint(id)})
	}
	if s.result.Poison != 50 || len(s.result.Warnings) != maxPoisonListed {
		t.Errorf("%d counted, %d listed", s.result.Poison, len(s.result.Warnings))
	}
}

func TestTopicRedirectsButDoesNotMix(t *testing.T) {
	for _, c := range []struct {
		q       Request
		want    map[string]int64
		refused bool
	}{
		{Request{}, map[string]int64{"a": 2, "b": 1}, false},
		{Request{Topic: "copy"}, map[string]int64{"copy": 3}, false},
		{Request{Topic: "a"}, map[string]int64{"a": 3}, true},
		{Request{Topic: "a", OnlyTopic: "a"}, map[string]int64{"a": 2}, false},
		{Request{Topic: "a", OnlyTopic: "b"}, map[string]int64{"a": 1}, false},
	} {
		s := selectorOf(t, c.q, false)
		takeTopics(s, "a", "b", "a")
		if err := s.finish(); (err != nil) != c.refused || !maps.Equal(s.result.Topics, c.want) {
			t.Errorf("--topic %q --only-topic %q: %v, error %v", c.q.Topic, c.q.OnlyTopic, s.result.Topics, err)
		}
	}
}

func TestTooManyTopicsAreRefused(t *testing.T) {
	s := selectorOf(t, Request{}, false)
	for i := range maxTopics + 1 {
		if err := takeTopics(s, fmt.Sprint(i)); (err != nil) != (i == maxTopics) {
			t.Fatalf("topic %d: %v", i, err)
		}
	}
}

func TestAbsentIDsMakeAReplayIncomplete(t *testing.T) {
	named := outboxread.NewIDSelection(loss.Rows{IDs: loss.NewIDs("1", "2", "3")})
	s := selectorOf(t, Request{IDs: named}, false)
	takeTopics(s, "a")
	s.finish()
	wantWarning(t, s.result, "2 of the ids match no row of the table", true)
}

func TestUnreadTransactionsMakeAReplayIncomplete(t *testing.T) {
	s := selectorOf(t, Request{}, false)
	s.warnUnreadBinlog(loss.Loss{Detail: "first"})
	s.warnUnreadBinlog(loss.Loss{Detail: "second"})
	wantWarning(t, s.result, "left out: first", true)
}

func TestDeletedRowsMustBeAccepted(t *testing.T) {
	deletes := outbox.Policy{Action: outbox.Delete}
	keepsADay := outbox.Policy{Action: outbox.Mark, Retention: 24 * time.Hour}
	since := func(age time.Duration) Request {
		return Request{Since: time.Now().Add(-age)}
	}
	for name, c := range map[string]struct {
		policy     outbox.Policy
		q          Request
		warning    string
		incomplete bool
	}{
		"deleted":              {deletes, since(time.Hour), "--from table", true},
		"accepted":             {deletes, Request{From: FromTable}, "has deleted", false},
		"--where under mark":   {keepsADay, Request{Where: "1"}, "--from binlog", false},
		"--where for one id":   {deletes, Request{Where: "id = 1"}, "", false},
		"within the delay":     {outbox.Policy{Action: outbox.Delete, Delay: 2 * time.Hour}, since(time.Hour), "", false},
		"within the retention": {keepsADay, since(time.Hour), "", false},
		"beyond the retention": {keepsADay, since(48 * time.Hour), "--from table", true},
	} {
		t.Run(name, func(t *testing.T) {
			s := selectorOf(t, c.q, true)
			if err := s.beginTable(&outboxread.Table{Policy: c.policy}); err != nil {
				t.Fatal(err)
			}
			wantWarning(t, s.result, c.warning, c.incomplete)
		})
	}
}

func TestTheBinlogTakesOnlyAnEquality(t *testing.T) {
	for where, want := range map[string]string{
		"aggregate_id = '17'": "aggregate_id 17", "`a b`=17": "a b 17", `k = "it's" -- why`: "k it's", "k = 'a''b'": "k a'b",
		"k = 17 OR TRUE": "", "k = other": "", "k > 17": "", "k = -1": "", "k = ''": "", "TRUE": "", "k = 1.5": "",
	} {
		var got string
		q := Request{Where: where, From: FromBinlog}
		if s, err := newSelector(q, false); err == nil {
			got = s.IDColumn + " " + s.ID
		}
		if got != want {
			t.Errorf("%s selects %q, want %q", where, got, want)
		}
	}
}

func TestRowsOfDoubtfulTimeAreLeftOutAndReported(t *testing.T) {
	const certain, undated, otherZone = outboxread.TimeInRange, outboxread.TimeMissing, outboxread.TimeInOtherZone
	for name, c := range map[string]struct {
		column     string
		rows       []outboxread.TimeMatch
		warning    string
		incomplete bool
	}{
		"no time":                    {"created_at", []outboxread.TimeMatch{certain, undated}, "no created_at", true},
		"not yet published":          {"published_at", []outboxread.TimeMatch{certain, undated}, "", false},
		"all in another zone":        {"created_at", []outboxread.TimeMatch{otherZone}, "poll.time_zone", true},
		"some in another zone":       {"created_at", []outboxread.TimeMatch{certain, otherZone}, "poll.time_zone", false},
		"in the zone of their marks": {"published_at", []outboxread.TimeMatch{otherZone}, "poll.time_zone", false},
	} {
		t.Run(name, func(t *testing.T) {
			table := &outboxread.Table{Policy: outbox.Policy{Action: outbox.Mark}}
			s := selectorOf(t, Request{TimeColumn: c.column}, true)
			s.beginTable(table)
			for _, doubt := range c.rows {
				if got := s.inRange(table, &outboxread.Row{TimeMatch: doubt}); got != (doubt == certain) {
					t.Errorf("a row with doubt %d is in range: %v", doubt, got)
				}
			}
			s.endTable(table, outboxread.TimeSource{Column: c.column})
			wantWarning(t, s.result, c.warning, c.incomplete)
		})
	}
}
