package httpd

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"outbox-relay/internal/status"
)

func lagging(seconds float64) status.Status {
	return status.Status{Role: status.RoleActive, Ready: true, CaughtUp: true, LagSeconds: seconds}
}

// sampled returns a trend with one sample every ten seconds. Each value is both the lag and a topic's counter.
func sampled(values ...float64) (t trend) {
	for i, v := range values {
		t = t.next(time.Unix(int64(10*i), 0), lagging(v), figures{records: map[string]float64{"orders": v}})
	}
	return t
}

func TestRatesSurviveACounterReset(t *testing.T) {
	var rates []float64
	for _, s := range sampled(500, 700, 700, 30).samples {
		rates = append(rates, s.rate)
	}
	if !slices.Equal(rates, []float64{0, 20, 0, 3}) {
		t.Errorf("got %v", rates)
	}
}

func TestPublishedCountsSurviveANewSession(t *testing.T) {
	between := sampled(500, 700).next(time.Unix(20, 0), lagging(0), figures{})
	later := between
	for i := range int64(2) { // the second session overtakes the first between two samples
		later = later.next(time.Unix(30+i, 0), lagging(0), figures{
			records: map[string]float64{"orders": 30}, created: map[string]time.Time{"orders": time.Unix(25+i, 0)},
		})
	}
	for want, trend := range map[string]trend{"700 published": between, "760 published": later} {
		if got := (source{Trend: trend}).Throughput().Note; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheFirstRateCountsFromTheStart(t *testing.T) {
	f := figures{records: map[string]float64{"orders": 80}}
	if got := (trend{}).next(time.Unix(102, 0), status.Status{StartedAt: time.Unix(100, 0)}, f).latest().rate; got != 40 {
		t.Errorf("got %v", got)
	}
}

func TestHistoryAndTopicsAreBounded(t *testing.T) {
	f := figures{records: map[string]float64{}}
	for i := range 25 {
		f.records[strconv.Itoa(i)] = float64(i)
	}
	long := sampled(make([]float64, 1000)...).next(time.Unix(10000, 0), lagging(0), f)
	topics := long.Topics()
	rest := topics[len(topics)-1]
	if len(long.samples) != 91 || topics[0].Name != "24" || rest.Name != "and 5 more" || rest.Records != 10 {
		t.Errorf("%d samples, topics %v", len(long.samples), topics)
	}
}

func TestTheOverviewHasTheHighestLagAndTheSummedRate(t *testing.T) {
	all := combine([]trend{sampled(0, 100), sampled(0, 50)})
	if s := all.latest(); s.lag != 100 || s.rate != 15 || !slices.Equal(all.topics, []topic{{"orders", 150, 0, 15}}) {
		t.Errorf("got %+v", all)
	}
}

func TestCatchUpEstimates(t *testing.T) {
	for name, c := range map[string]struct {
		lags []float64
		want *catchUp
	}{
		"caught up":        {[]float64{600, 1}, nil},
		"growing":          {[]float64{10, 20}, &catchUp{0, "Lag is not falling yet", ""}},
		"after an outage":  {[]float64{580, 590, 600, 450, 300}, &catchUp{50, "Lag peaked at 10 min", "20 s"}},
		"a second backlog": {[]float64{600, 0, 40, 30}, &catchUp{25, "Lag peaked at 40 s", "30 s"}},
		"stalled":          {[]float64{60, 30, 30, 30, 30, 30, 30, 30}, &catchUp{50, "Lag peaked at 1 min", ""}},
	} {
		if diff := cmp.Diff(c.want, newCatchUp(lagging(c.lags[len(c.lags)-1]), sampled(c.lags...))); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
	for s, want := range map[status.Snapshot]catchUp{
		{Rows: 1000, Remaining: 3000, Rate: 20}: {25, "Snapshot: 1,000 rows read, about 3,000 to go", "3 min"},
		{Rows: 1, Remaining: -1, Rate: 20}:      {0, "Snapshot: 1 row read", ""},
		{}:                                      {0, "Snapshot: 0 rows read", ""},
	} {
		if got := *snapshotCatchUp(&s); got != want {
			t.Errorf("%+v: got %+v, want %+v", s, got, want)
		}
	}
}

func TestChartsScaleToRoundNumbers(t *testing.T) {
	c := sampled(0, 180, 120, 60).LagChart()
	if c.Y != [3]string{"4 min", "2 min", "0"} || c.Points != "50.00,100.0 66.67,25.0 83.33,50.0 100.00,75.0 " {
		t.Errorf("got %+v", c)
	}
}

func TestDurations(t *testing.T) {
	for seconds, want := range map[float64]string{
		-3: "0 s", 0: "0 s", 0.004: "4 ms", 1.26: "1.3 s", 59.7: "1 min", 70: "1 min 10 s", 3660: "1 h 1 min", 172800: "2 d",
	} {
		if got := duration(seconds); got != want {
			t.Errorf("%v: got %q, want %q", seconds, got, want)
		}
	}
}
