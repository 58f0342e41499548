package publisher

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

func millis(n float64) time.Duration { return time.Duration(n * float64(time.Millisecond)) }

// sentAgo returns small requests that were sent so many milliseconds before now, the oldest first.
func sentAgo(now time.Time, ages ...float64) (requests []*request) {
	for _, age := range ages {
		requests = append(requests, &request{size: 500, sentAt: now.Add(-millis(age))})
	}
	return requests
}

func TestWhenAnEarlyRequestMayBeSent(t *testing.T) {
	t.Parallel()
	now := time.Now()
	withLarge := sentAgo(now, 6, 4)
	withLarge[0].size = minPipelined

	const never = -1000
	for name, c := range map[string]struct {
		network, broker float64
		inFlight        []*request
		wantIn          float64
	}{
		"a distant broker is idle":               {10, 2, sentAgo(now, 6, 3), -1},
		"a distant broker is still busy":         {10, 4, sentAgo(now, 6, 1), 3},
		"a very long round trip is spread out":   {80, 1, sentAgo(now, 4), 6},
		"the shortest round trip that counts":    {1, 0.5, sentAgo(now, 0.5), 0},
		"a nearby broker":                        {0.9, 0.1, sentAgo(now, 0.5), never},
		"replication is slower than the network": {2, 2, sentAgo(now, 3), never},
		"a backlog is being cleared":             {10, 2, withLarge, never},
		"the oldest request is nearly late":      {10, 2, sentAgo(now, 24, 3), -1},
		"the oldest request is late":             {10, 2, sentAgo(now, 24.1, 3), never},
		"one place is left":                      {10, 2, sentAgo(now, 9, 8, 7, 6, 5, 4, 3), -1},
		"no place is left":                       {10, 2, sentAgo(now, 10, 9, 8, 7, 6, 5, 4, 3), never},
	} {
		measured := responseTime{millis(c.network), millis(c.broker)}
		at, ok := measured.earlyAt(c.inFlight, now)
		if ok != (c.wantIn != never) || ok && at.Sub(now) != millis(c.wantIn) {
			t.Errorf("%s: got %t, in %v; want in %v ms", name, ok, at.Sub(now), c.wantIn)
		}
	}
}

func TestASlowProbeIsNotMistakenForDistance(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		probes []float64 // each must be used
		want   float64
	}{
		"a nearby broker":          {[]float64{0.25}, 0.25},
		"a nearby broker was busy": {[]float64{30, 0.5}, 0.5},
		"a distant broker":         {[]float64{12, 10, 11}, 10},
	} {
		now, left := time.Now(), c.probes
		got, err := measureResponseTime(func() error {
			now, left = now.Add(millis(left[0])), left[1:]
			return nil
		}, func() time.Time { return now })
		if want := (responseTime{millis(c.want), millis(c.want)}); got != want || err != nil || len(left) > 0 {
			t.Errorf("%s: got %+v (%v) with %d probes unused, want %+v", name, got, err, len(left), want)
		}
	}

	refused := errors.New("refused")
	if _, err := measureResponseTime(func() error { return refused }, time.Now); !errors.Is(err, refused) {
		t.Errorf("a failed probe returned %v", err)
	}
}

func TestResponsesDecideWhetherRequestsAreSentEarly(t *testing.T) {
	t.Parallel()
	many := func(took float64) []float64 { return slices.Repeat([]float64{took}, 40) }
	for name, c := range map[string]struct {
		probe     float64
		responses []float64
		want      bool
	}{
		"no response yet":                       {10, nil, false},
		"a distant broker":                      {10, many(11), true},
		"a distant broker after one long pause": {10, append(many(11), 3000), true},
		"a distant broker becomes slow":         {10, append(many(11), many(25)...), false},
		"a nearby broker with slow replication": {0.2, many(10), false},
		"the same after slow probes":            {3, many(10), false},
		"a nearby broker after slow probes":     {30, []float64{0.5}, false},
	} {
		measured := responseTime{millis(c.probe), millis(c.probe)}
		for _, took := range c.responses {
			measured.record(millis(took))
		}
		now := time.Now()
		if _, got := measured.earlyAt(sentAgo(now, 0), now); got != c.want {
			t.Errorf("%s: early requests are %t with %+v", name, got, measured)
		}
	}
}

func TestWhatASenderSendsNext(t *testing.T) {
	t.Parallel()
	distant, near := responseTime{time.Hour, time.Millisecond}, responseTime{}
	minutesAgo := func(minutes ...float64) []*request {
		for i := range minutes {
			minutes[i] *= 60_000
		}
		return sentAgo(time.Now(), minutes...)
	}

	for name, c := range map[string]struct {
		responseTime responseTime
		inFlight     []*request
		ready        []int // bytes of each partition
		send, timer  bool
	}{
		"nothing is ready":               {distant, minutesAgo(20), nil, false, false},
		"nothing is in flight":           {distant, nil, []int{100}, true, false},
		"a small batch, near":            {near, minutesAgo(20), []int{100}, false, false},
		"a small batch, distant":         {distant, minutesAgo(20), []int{100}, true, false},
		"a small batch, too soon":        {distant, minutesAgo(1), []int{100}, false, true},
		"large batches":                  {near, minutesAgo(2, 1), []int{minPipelined - 1, 1}, true, false},
		"large batches, no place for it": {distant, minutesAgo(40, 30, 20), []int{minPipelined}, false, false},
	} {
		s := &sender{p: &Publisher{}, responseTime: c.responseTime, requests: c.inFlight}
		s.earlyTimer = time.NewTimer(time.Hour)
		s.earlyTimer.Stop()
		for _, size := range c.ready {
			s.ready = append(s.ready, &partition{sender: s, unsentBytes: size})
		}

		send := s.shouldSend()
		if timer := s.earlyTimer.Stop(); send != c.send || timer != c.timer {
			t.Errorf("%s: send %t, timer %t", name, send, timer)
		}
	}
}

func TestRequestsThatMayQueueUpShareOneTimeout(t *testing.T) {
	t.Parallel()
	distant, near := responseTime{millis(10), millis(1)}, responseTime{millis(0.2), millis(0.1)}
	for name, c := range map[string]struct {
		responseTime responseTime
		size         int
		aside        bool
		cluster      string
		want         time.Duration
	}{
		"small and distant":    {distant, minPipelined - 1, false, "kafka", produceTimeout / maxEarly},
		"large and distant":    {distant, minPipelined, false, "kafka", produceTimeout},
		"small and near":       {near, 100, false, "kafka", produceTimeout},
		"a resend":             {distant, 100, true, "kafka", produceTimeout},
		"a cluster without id": {distant, 100, false, "", produceTimeout / maxEarly},
		"a distant Redpanda":   {distant, 100, false, "redpanda.7f3a", produceTimeout},
	} {
		p := &Publisher{opts: new(settings)}
		p.opts.Cluster = new(conn.Identity)
		p.opts.Cluster.Move(c.cluster)

		r := &request{sender: &sender{p: p}, size: c.size, parts: []*partition{{awaitsReplicas: c.aside}}}
		if got := c.responseTime.timeoutFor(r); got != c.want {
			t.Errorf("%s: the timeout is %v, want %v", name, got, c.want)
		}
	}
}

func TestOnlyAnOrdinaryTimeoutIsReported(t *testing.T) {
	t.Parallel()
	for timeout, reported := range map[time.Duration]bool{shortTimeout: false, produceTimeout: true} {
		j := newJudgedTopic(t, decision{})
		j.publish(t, []byte("k"))
		head := j.part.queue[0]
		head.openedAt = time.Now().Add(-2 * stallAfter)
		r := &request{
			sender: &sender{p: j.Publisher}, link: &conn.Link{}, timeout: timeout,
			parts: []*partition{j.part}, batches: []*batch{head},
		}
		j.part.inFlight = r

		j.handleResponse(r, &sarama.ProduceResponse{Blocks: map[string]map[int32]*sarama.ProduceResponseBlock{
			"t": {0: {Err: sarama.ErrRequestTimedOut}},
		}}, nil)

		if (j.lastErr != nil) != reported || (j.part.stall != "") != reported {
			t.Errorf("after %v, the last error is %v and the stall is %q", timeout, j.lastErr, j.part.stall)
		}
		if counted := counterValue(j.metrics.errors[classTransient]); (counted > 0) != reported {
			t.Errorf("after %v, %v errors are counted", timeout, counted)
		}
		if !head.maybeAppended || !j.part.awaitsReplicas || j.part.notBefore.IsZero() || len(j.events) > 0 {
			t.Errorf("after %v, the head is not kept for a resend on the second connection: %+v", timeout, j.part)
		}
	}
}
