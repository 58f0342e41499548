package httpd

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
)

// A sample costs as much as a scrape, so samples are frequent only while someone is looking.
const (
	historyLength   = 15 * time.Minute
	idleInterval    = 10 * time.Second
	watchedInterval = 1500 * time.Millisecond
)

// mostRemembered bounds the topics of earlier sessions that the page keeps.
const mostRemembered = 10_000

type sample struct {
	at   time.Time
	lag  float64 // seconds
	rate float64 // records per second since the previous sample
}

// topic is what a relay has published to one topic since the process started.
type topic struct {
	Name                 string
	Records, Bytes, Rate float64
}

func (t *topic) add(other topic) {
	t.Records += other.Records
	t.Bytes += other.Bytes
	t.Rate += other.Rate
}

// trend is the recent past of one relay. It is immutable.
type trend struct {
	samples []sample
	peak    sample // the highest lag since the relay was last up to date
	figures figures
	topics  []topic
}

// next returns the trend with one more sample.
func (t trend) next(now time.Time, s status.Status, f figures) trend {
	n, latest := trend{figures: f, peak: t.peak}, sample{at: now, lag: s.LagSeconds}
	previous := cmp.Or(t.latest().at, s.StartedAt)
	totals := map[string]topic{} // the counters restart with each session, and these do not
	for _, one := range t.topics {
		if _, current := f.records[one.Name]; current || one.Records > 0 && len(t.topics) <= mostRemembered {
			totals[one.Name] = topic{Name: one.Name, Records: one.Records, Bytes: one.Bytes}
		}
	}
	for name, records := range f.records {
		added := topic{Name: name, Records: records, Bytes: f.bytes[name]}
		if before := t.figures; before.records[name] <= records && before.created[name].Equal(f.created[name]) {
			added.Records -= before.records[name]
			added.Bytes -= before.bytes[name]
		}
		if !previous.IsZero() && now.After(previous) {
			added.Rate = added.Records / now.Sub(previous).Seconds()
		}
		latest.rate += added.Rate
		added.add(totals[name])
		totals[name] = added
	}
	n.topics = slices.Collect(maps.Values(totals))
	if !behind(s) || latest.lag >= n.peak.lag {
		n.peak = latest
	}
	n.samples = append(t.since(now.Add(-historyLength)), latest)
	return n
}

func (t trend) latest() sample {
	if len(t.samples) == 0 {
		return sample{}
	}
	return t.samples[len(t.samples)-1]
}

// since returns a copy of the samples from that time on.
func (t trend) since(from time.Time) []sample {
	return slices.DeleteFunc(slices.Clone(t.samples), func(s sample) bool { return s.at.Before(from) })
}

// combine returns the highest lag and the summed throughput of trends that were sampled together.
func combine(trends []trend) trend {
	var all trend
	index := map[string]int{}
	for _, t := range trends {
		if all.samples == nil {
			all.samples = make([]sample, len(t.samples))
		}
		for i, s := range t.samples {
			all.samples[i] = sample{s.at, max(s.lag, all.samples[i].lag), s.rate + all.samples[i].rate}
		}
		for _, one := range t.topics {
			if _, ok := index[one.Name]; !ok {
				index[one.Name] = len(all.topics)
				all.topics = append(all.topics, topic{Name: one.Name})
			}
			all.topics[index[one.Name]].add(one)
		}
	}
	return all
}

// history samples the relays, so that the charts are already filled when the page is opened.
type history struct {
	o Options

	mu      sync.Mutex
	sampled time.Time
	trends  []trend // in the order of o.Relays
}

func newHistory(o Options) *history { return &history{o: o, trends: make([]trend, len(o.Relays))} }

// run blocks until ctx ends.
func (h *history) run(ctx context.Context) {
	for wait := watchedInterval; backoff.Sleep(ctx, wait) == nil; wait = idleInterval {
		h.current()
	}
}

// current takes a sample unless there is a recent one, and returns the trends.
func (h *history) current() []trend {
	h.mu.Lock()
	defer h.mu.Unlock()
	if now := time.Now(); now.Sub(h.sampled) >= watchedInterval {
		h.sampled = now
		all := gather(h.o.Gatherer)
		for i, r := range h.o.Relays {
			s := r.Status()
			h.trends[i] = h.trends[i].next(now, s, all[s.Name])
		}
	}
	return slices.Clone(h.trends)
}
