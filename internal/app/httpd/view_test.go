package httpd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

func TestATileIsColoredOnlyWhileItsRowsAreAProblem(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		listed         problem.Code
		parked         int
		poison, failed tone
	}{
		"repaired":        {},
		"another problem": {listed: problem.ReloadFailed},
		"halted":          {problem.PoisonRow, 0, warn, warn},
		"dead letters":    {problem.DeadLetters, 0, warn, warn},
		"skipped":         {problem.RowsSkipped, 0, warn, warn},
		"a key is parked": {parked: 1, poison: warn},
	} {
		s := source{Sink: status.Sink{ParkedKeys: c.parked}}
		s.Trend.figures.totals = map[string]float64{"poison_total": 1, "failed_rows": 1, "pending_rows": 0}
		if c.listed != "" {
			s.Status.Problems = []problem.Problem{{Code: c.listed}}
		}
		if got := s.Poison(); got.Tone != c.poison || got.Value != "1" || !strings.Contains(got.Note, "in total") {
			t.Errorf("%s: got %+v", name, got)
		}
		for _, s.Source.Mode = range []string{"", "poll"} {
			if got := s.Pending(); got.Tone != c.failed {
				t.Errorf("%s: got %+v", name, got)
			}
		}
	}
}

type countingRelay struct {
	Relay // nil

	status status.Status
	calls  int
}

func (r *countingRelay) Status() status.Status {
	r.calls++
	return r.status
}

func TestThePageTakesOneStatusAndShowsManyStalledTopicsOnce(t *testing.T) {
	t.Parallel()
	for query, notices := range map[string]int{"": 2, "?source=b": 1} {
		a, b := &countingRelay{status: status.Status{Name: "a"}}, &countingRelay{status: status.Status{Name: "b"}}
		for i := range 1000 {
			stall := problem.Problem{ID: fmt.Sprint(i), Code: problem.TopicStalled, Topic: fmt.Sprint("t", i)}
			a.status.Problems, b.status.Problems = append(a.status.Problems, stall), append(b.status.Problems, stall)
		}
		h := newHistory(Options{Name: "both", Relays: []Relay{a, b}})
		h.sampled = time.Now().Add(time.Hour) // the charts take no sample

		page := httptest.NewRecorder()
		h.servePage(page, httptest.NewRequest(http.MethodGet, "/"+query, nil))
		body := page.Body.String()
		if a.calls != 1 || b.calls != 1 || strings.Count(body, `class="notice `) != notices ||
			strings.Count(body, "1000 topics are stalled") != notices {
			t.Errorf("/%s took %d and %d statuses, and shows\n%s", query, a.calls, b.calls, body)
		}
	}
}

func TestOnlyLongNamesAreSplit(t *testing.T) {
	t.Parallel()
	const want = "topic a.b and outbox.|event.|customer_|notices."
	if got := strings.Join(unbroken(strings.ReplaceAll(want, "|", "")), "|"); got != want {
		t.Errorf("got %s", got)
	}
}
