package publisher

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// rigCodes are the responses of a script.
var rigCodes = map[string]sarama.KError{
	"ok":          sarama.ErrNoError,
	"corrupt":     sarama.ErrInvalidMessage, // transient, and certainly not appended
	"not-leader":  sarama.ErrNotLeaderForPartition,
	"replicas":    sarama.ErrNotEnoughReplicas,
	"timed-out":   sarama.ErrRequestTimedOut,
	"missing":     sarama.ErrUnknownTopicOrPartition,
	"denied":      sarama.ErrTopicAuthorizationFailed,
	"refused":     sarama.ErrInvalidRecord,
	"timestamp":   sarama.ErrInvalidTimestamp,
	"sequence":    sarama.ErrOutOfOrderSequenceNumber,
	"epoch":       sarama.ErrInvalidProducerEpoch,
	"mapping":     sarama.ErrInvalidProducerIDMapping,
	"fenced":      sarama.ErrProducerFenced,
	"bad-request": sarama.ErrInvalidRequest,
	"novel":       999,
}

// play runs a script on the first partition. Each word that is not a step of its own is an attempt to send the head,
// and names the response.
func (g *rig) play(script string) {
	g.test.Helper()
	for word := range strings.FieldsSeq(script) {
		if d, err := time.ParseDuration(word); err == nil {
			time.Sleep(d)
			continue
		}
		switch word {
		case "txn":
			g.beginTransaction()
		case "+1", "+2":
			g.publish(0, int(word[1]-'0'))
		case "flush":
			g.Flush()
		case "truncate":
			g.offset = 50
		case "lost":
			g.handle(g.send(g.part), nil, io.EOF)
			g.sender.link = g.newLink()
		case "omitted":
			g.respond(g.send(g.part))
		default:
			code, ok := rigCodes[word]
			if !ok {
				g.test.Fatalf("unknown word %q", word)
			}
			g.respond(g.send(g.part), code)
		}
	}
}

// A batch that may be in the log must keep its numbers, and no other records may get those numbers. Otherwise the
// broker appends the batch twice, or acknowledges the other records as duplicates without appending them.
func TestAttemptsOfOneBatch(t *testing.T) {
	t.Parallel()
	const (
		both      = "7/0/0 [1 2], "
		sameEpoch = "7/0/0 [1], acked [1], 7/0/1 [2], acked [2]"
		newEpoch  = "7/1/0 [1], acked [1], 7/1/1 [2], acked [2]"
	)
	for script, want := range map[string]struct {
		events             string
		epochs, duplicates float64
		aborts             bool
	}{
		"+2 ok +1 ok":                   {events: both + "acked [1 2], 7/0/2 [3], acked [3]"},
		"+2 lost +1 not-leader ok ok":   {events: both + both + both + "acked [1 2], 7/0/2 [3], acked [3]"},
		"+2 refused ok ok":              {events: both + sameEpoch},
		"+2 corrupt refused ok ok":      {events: both + both + sameEpoch},
		"+2 denied refused ok ok":       {events: both + both + sameEpoch},
		"+2 lost refused ok ok":         {both + both + newEpoch, 1, 2, false},
		"+2 omitted refused ok ok":      {both + both + newEpoch, 1, 2, false},
		"+2 novel refused ok ok":        {both + both + newEpoch, 1, 2, false},
		"+2 lost corrupt refused ok ok": {both + both + both + newEpoch, 1, 2, false},
		"+2 missing denied refused ok":  {both + both + both + "7/1/0 [1], acked [1]", 1, 2, false},
		"+2 refused ok refused":         {events: both + "7/0/0 [1], acked [1], 7/0/1 [2], poison " + ReasonRefused},
		"+2 sequence ok":                {both + "7/1/0 [1 2], acked [1 2]", 1, 0, false},
		"+2 lost epoch epoch ok":        {both + both + "7/1/0 [1 2], 7/2/0 [1 2], acked [1 2]", 2, 2, false},
		"+2 lost epoch refused ok ok":   {both + both + "7/1/0 [1 2], " + newEpoch, 1, 2, false},
		"+2 mapping ok":                 {both + "8/0/0 [1 2], acked [1 2]", 1, 0, false},
		"+1 ok truncate +1 ok epoch":    {"7/0/0 [1], acked [1], 7/0/1 [2], 7/0/1 [2]", 1, 1, false},
		"+2 fenced":                     {events: both + "fatal"},
		"+2 bad-request":                {events: both + "fatal"},
		"txn +2 lost ok +1 ok":          {events: both + both + "7/0/2 [3]"},
		"txn +2 corrupt refused ok ok":  {events: both + both + "7/0/0 [1], 7/0/1 [2]"},
		"txn +2 lost corrupt refused":   {events: both + both + "7/0/0 [1 2]", aborts: true},
		"txn +2 corrupt sequence":       {events: both + "7/0/0 [1 2]", aborts: true},
		"txn +2 fenced":                 {events: "7/0/0 [1 2]", aborts: true},
		"txn +2 bad-request":            {events: both + "fatal"},
		"+2 timed-out corrupt epoch ok": {both + both + both + "7/1/0 [1 2], acked [1 2]", 1, 2, false},
		"+1 lost ok +2 refused ok":      {events: "7/0/0 [1], 7/0/0 [1], acked [1], 7/0/1 [2 3], 7/0/1 [2], acked [2]"},
		"+2 replicas replicas epoch ok": {both + both + both + "7/1/0 [1 2], acked [1 2]", 1, 0, false},
	} {
		onRig(t, script, func(t *testing.T, g *rig) {
			g.play(script)

			events, aborts := strings.Join(g.events, ", "), g.txn != nil && g.txn.failure != nil
			epochs, duplicates := counterValue(g.metrics.epochs), counterValue(g.metrics.duplicates)
			if events != want.events || epochs != want.epochs || duplicates != want.duplicates || aborts != want.aborts {
				t.Errorf("got  {%s %v %v %t}\nwant %v", events, epochs, duplicates, aborts, want)
			}
		})
	}
}

// partitionState is what the attempts so far have made of a partition.
type partitionState struct {
	failures   int
	backsOff   bool
	stall      string
	slow       bool // it uses the second connection
	refreshes  bool
	gap        bool
	loggedCode bool // the log reports an unknown error code
}

func TestWhatAttemptsLeaveOfAPartition(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]partitionState{
		"+1 corrupt corrupt":               {failures: 2, backsOff: true},
		"+1 corrupt corrupt ok":            {},
		"+1 novel":                         {failures: 1, backsOff: true, loggedCode: true},
		"+1 lost":                          {failures: 1, backsOff: true, refreshes: true},
		"+1 3s corrupt":                    {failures: 1, backsOff: true},
		"+1 2s not-leader":                 {failures: 1, backsOff: true, refreshes: true},
		"+1 2s 1ns not-leader":             {failures: 1, backsOff: true, refreshes: true, stall: StallNoLeader},
		"+1 3s not-leader corrupt":         {failures: 2, backsOff: true, refreshes: true, stall: StallNoLeader},
		"+1 3s not-leader ok":              {refreshes: true},
		"+1 replicas":                      {failures: 1, backsOff: true, slow: true},
		"+1 replicas 3s replicas":          {failures: 2, backsOff: true, slow: true, stall: StallReplicas},
		"+1 corrupt +1 flush replicas":     {failures: 2, backsOff: true, slow: true},
		"+1 timed-out":                     {failures: 1, backsOff: true, slow: true},
		"+1 3s timed-out":                  {failures: 1, backsOff: true, slow: true, stall: StallReplicas},
		"+1 replicas corrupt ok":           {},
		"+1 denied":                        {failures: 1, backsOff: true, refreshes: true, stall: StallNotAuthorized},
		"+1 2s missing":                    {failures: 1, backsOff: true, refreshes: true},
		"+1 2s 1ns missing":                {failures: 1, backsOff: true, refreshes: true, stall: StallMissing},
		"+1 sequence":                      {failures: 1, backsOff: true},
		"+1 ok +1 sequence":                {failures: 1, backsOff: true, refreshes: true, gap: true},
		"+1 ok +1 epoch":                   {failures: 1, backsOff: true},
		"+1 ok +1 epoch sequence":          {failures: 2, backsOff: true},
		"+1 ok +1 epoch ok +1 sequence ok": {refreshes: true},
	} {
		onRig(t, script, func(t *testing.T, g *rig) {
			g.play(script)
			got := partitionState{
				g.part.failures, !g.part.notBefore.IsZero(), g.part.stall, g.part.sender != g.sender,
				!g.topic.refreshAt.IsZero(), g.part.sequenceGap, g.logged("unknown error code") > 0,
			}
			if got != want {
				t.Errorf("got  %+v\nwant %+v", got, want)
			}
		})
	}

	onRig(t, "the topic is being created", func(t *testing.T, g *rig) {
		g.topic.creationDeadline = time.Now().Add(time.Minute)
		if g.play("+1 3s missing"); g.part.stall != "" {
			t.Errorf("the partition has the stall %q", g.part.stall)
		}
	})
	for offset, gap := range map[int64]bool{-1: false, 0: true} { // a broker may acknowledge without an offset
		onRig(t, fmt.Sprint("a sequence is rejected after offset ", offset), func(t *testing.T, g *rig) {
			g.offset = offset
			if g.play("+1 ok +1 sequence"); g.part.sequenceGap != gap {
				t.Errorf("the gap is %t", g.part.sequenceGap)
			}
		})
	}
}

// A short timeout is the publisher's own choice, so only its expiry is not reported as an error.
func TestResponsesToARequestWithAShortTimeout(t *testing.T) {
	t.Parallel()
	for word, want := range map[string]struct{ acked, reported, slow bool }{
		"ok": {acked: true}, "corrupt": {reported: true}, "timed-out": {slow: true},
	} {
		onRig(t, word, func(t *testing.T, g *rig) {
			r := g.sendNew(0)
			r.timeout = shortTimeout
			g.respond(r, rigCodes[word])
			if (g.outstanding == 0) != want.acked || (g.lastErr != nil) != want.reported || g.part.awaitsReplicas != want.slow {
				t.Errorf("got %q, the error %v and %+v", g.events, g.lastErr, g.part)
			}
		})
	}
}

type rigObserver struct{ *rig }

func (rigObserver) Appended(Appended) {}
func (o rigObserver) Delivered()      { o.note("delivered") }

func TestTheObserverLearnsOnlyOfAnAcknowledgedAttempt(t *testing.T) {
	t.Parallel()
	onRig(t, "three attempts", func(t *testing.T, g *rig) {
		g.opts.Observer = rigObserver{g}
		g.play("+1 lost corrupt ok")
		if got := strings.Join(g.events[3:], ", "); got != "delivered, acked [1]" {
			t.Errorf("got %q", g.events)
		}
	})
}

func TestTheBackoffGrowsWithEachFailure(t *testing.T) {
	t.Parallel()
	for word, first := range map[string]time.Duration{"corrupt": retryMin, "denied": retrySlowMin} {
		onRig(t, word, func(t *testing.T, g *rig) {
			g.publish(0, 1)
			for failures := range 30 {
				g.part.failures = failures % 3
				longest := first << g.part.failures
				if g.play(word); time.Until(g.part.notBefore) > longest || time.Until(g.part.notBefore) < longest/2 {
					t.Fatalf("failure %d waits %v, want at most %v", g.part.failures, time.Until(g.part.notBefore), longest)
				}
			}
		})
	}
}

func TestANewProducerIDIsRequestedOnce(t *testing.T) {
	t.Parallel()
	onRig(t, "two partitions lose the same id", func(t *testing.T, g *rig) {
		first, second := g.sendNew(0), g.sendNew(1)
		signaled(g.control.wake)
		g.respond(first, rigCodes["mapping"])
		if g.producerID != noProducer || !signaled(g.control.wake) {
			t.Fatalf("the id is %d, or no new one is requested", g.producerID)
		}

		g.play("ok")
		if g.respond(second, rigCodes["mapping"]); g.producerID != rigProducerID+1 {
			t.Errorf("the new id has become %d", g.producerID)
		}
	})
	onRig(t, "a partition has no id", func(t *testing.T, g *rig) {
		signaled(g.control.wake)
		if g.newEpochLocked(g.part, true); g.producerID != rigProducerID || signaled(g.control.wake) {
			t.Errorf("the id is %d, or a new one is requested", g.producerID)
		}
	})
}

func TestEachPartitionOfARequestHasItsOwnResult(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		codes []sarama.KError
		acked string
		err   error
	}{
		"both":                  {[]sarama.KError{0, 0}, "acked [1 2]", nil},
		"the first":             {[]sarama.KError{0, sarama.ErrInvalidMessage}, "acked [1]", sarama.ErrInvalidMessage},
		"the second":            {[]sarama.KError{sarama.ErrInvalidMessage, 0}, "acked [2]", sarama.ErrInvalidMessage},
		"the second is omitted": {[]sarama.KError{0}, "acked [1]", errOmitted},
		"the first is poison": {
			[]sarama.KError{sarama.ErrInvalidRecord, 0}, "acked [2], poison " + ReasonRefused, sarama.ErrInvalidRecord,
		},
	} {
		onRig(t, name, func(t *testing.T, g *rig) {
			g.respond(g.sendNew(0, 1), c.codes...)
			if got := strings.Join(g.events[2:], ", "); got != c.acked || !errors.Is(g.lastErr, c.err) {
				t.Errorf("got %q and the error %v", got, g.lastErr)
			}
		})
	}
}

// A broker closes the connection on a request that is too large. Only the oldest request can be the cause.
func TestWhichFailedRequestsCountAsClosedByTheBroker(t *testing.T) {
	t.Parallel()
	refused := sarama.ErrSASLAuthenticationFailed
	for name, c := range map[string]struct {
		prepare  func(*rig, *request)
		err      error
		closes   int
		reported error
		logged   int
	}{
		"the broker closes":     {func(*rig, *request) {}, io.EOF, 1, io.EOF, 1},
		"the clock closes":      {func(_ *rig, r *request) { r.timedOut = true }, io.EOF, 0, errTimedOut, 1},
		"the publisher stops":   {func(g *rig, _ *request) { g.closed = true }, io.EOF, 0, io.EOF, 0},
		"a renewal is refused":  {func(*rig, *request) {}, refused, 0, nil, 0},
		"the link was replaced": {func(g *rig, _ *request) { g.sender.link = g.newLink() }, io.EOF, 1, io.EOF, 0},
	} {
		onRig(t, name, func(t *testing.T, g *rig) {
			oldest, newer := g.sendNew(0), g.sendNew(1)
			c.prepare(g, oldest)
			g.handle(oldest, nil, c.err)
			if !errors.Is(g.lastErr, c.reported) || !oldest.link.Dead() || !slices.Contains(g.sender.requests, newer) {
				t.Errorf("the error is %v, or the link or the requests are wrong", g.lastErr)
			}

			g.handle(newer, nil, c.err)
			closes := []int{oldest.batches[0].closes, newer.batches[0].closes}
			if !slices.Equal(closes, []int{c.closes, 0}) || g.logged("connection to broker lost") != c.logged {
				t.Errorf("the batches count %v closes, and the log is:\n%s", closes, &g.log)
			}
		})
	}
}

func TestAnErrorOfTheConnectionDoesNotShowThePassword(t *testing.T) {
	t.Parallel()
	const password = "a-long-password"
	onRig(t, "PLAIN", func(t *testing.T, g *rig) {
		secret := func(context.Context) (string, error) { return password, nil }
		g.opts.conn.SASL = conn.SASL{Mechanism: "plain", User: "relay", Secret: secret}
		g.sender.link = g.newLink()
		g.handle(g.sendNew(0), nil, errors.New("unexpected "+password))
		if text := g.lastErr.Error() + g.log.String(); strings.Contains(text, password) {
			t.Error(text)
		}
	})
}

func TestAResponseShowsThatItsBrokerIsAlive(t *testing.T) {
	t.Parallel()
	for name, current := range map[string]bool{"on the current link": true, "on an earlier link": false} {
		onRig(t, name, func(t *testing.T, g *rig) {
			s, r := g.sender, g.sendNew(0)
			s.timeouts, r.timedOut = 2, true // the response has just beaten the clock
			probed := responseTime{time.Millisecond, time.Millisecond}
			if s.responseTime = probed; !current {
				s.link = g.newLink()
			}
			time.Sleep(time.Second)
			g.respond(r, sarama.ErrNoError)

			for _, at := range []time.Time{g.respondedAt, s.respondedAt, g.part.ackedAt} {
				if !at.Equal(time.Now()) {
					t.Errorf("the response came at %v, not at %v", time.Now(), at)
				}
			}
			if s.timeouts != 0 || g.lastErr != nil || r.link.Dead() || (s.responseTime != probed) != current {
				t.Errorf("%d timeouts, the error %v and the estimate %+v are left", s.timeouts, g.lastErr, s.responseTime)
			}
			if got := r.batches[0].offset; got != 100 || len(s.spareSeqs) != 1 || len(s.spareSeqs[0]) > 0 {
				t.Errorf("the batch has the offset %d, and %v can be reused", got, s.spareSeqs)
			}
		})
	}
}

func TestOnlyAThrottledResponsePausesItsSender(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, time.Nanosecond, time.Second} {
		onRig(t, pause.String(), func(t *testing.T, g *rig) {
			r := g.sendNew(0)
			resp := g.response(r, sarama.ErrNoError)
			resp.ThrottleTime = pause
			g.handle(r, resp, nil)
			if until := g.sender.pausedUntil; until.IsZero() != (pause == 0) || max(time.Until(until), 0) != pause {
				t.Errorf("the sender pauses until %v", until)
			}
		})
	}
}

func TestWhenABrokerThatDeniesLeadingIsDialedAgain(t *testing.T) {
	t.Parallel()
	notLeader := sarama.ErrNotLeaderForPartition
	for name, c := range map[string]struct {
		codes   []sarama.KError // of the two partitions; the second is in another request if it has none
		dialed  time.Duration   // ago
		prepare func(*rig)
		want    bool
	}{
		"it keeps denying":           {[]sarama.KError{notLeader, notLeader}, stallAfter, nil, true},
		"the connection is new":      {[]sarama.KError{notLeader, notLeader}, stallAfter - 1, nil, false},
		"it accepts another batch":   {[]sarama.KError{notLeader, 0}, time.Hour, nil, false},
		"another request is waiting": {[]sarama.KError{notLeader}, time.Hour, func(g *rig) { g.sendNew(1) }, false},
		"it denies permission":       {[]sarama.KError{sarama.ErrTopicAuthorizationFailed}, time.Hour, nil, false},
		"the partition has moved":    {[]sarama.KError{notLeader}, time.Hour, func(g *rig) { g.part.sender = nil }, false},
	} {
		onRig(t, name, func(t *testing.T, g *rig) {
			r := g.sendNew([]int32{0, 1}[:len(c.codes)]...)
			if c.prepare != nil {
				c.prepare(g)
			}
			time.Sleep(2 * stallAfter)
			g.sender.dialedAt = time.Now().Add(-c.dialed)
			if g.respond(r, c.codes...); r.link.Dead() != c.want {
				t.Errorf("the link is cut: %t", r.link.Dead())
			}
		})
	}
}

func TestAResponseWakesThoseWhoWaitForIt(t *testing.T) {
	t.Parallel()
	for _, word := range []string{"ok", "corrupt"} {
		for _, ready := range []bool{true, false} {
			onRig(t, fmt.Sprint(word, " ", ready), func(t *testing.T, g *rig) {
				r := g.sendNew(0)
				if ready {
					g.publish(1, 1)
					g.Flush()
				}
				signaled(g.sender.wake)
				g.roomWanted = 1

				g.respond(r, rigCodes[word])
				if sender, publish := signaled(g.sender.wake), signaled(g.room); sender != ready || !publish {
					t.Errorf("it wakes the sender: %t, and Publish: %t", sender, publish)
				}
			})
		}
	}
}

func TestOnlyARejectedTimestampIsRenewed(t *testing.T) {
	t.Parallel()
	for script, halts := range map[string]bool{
		"+1 1h timestamp": false, "+1 timestamp": true, "+1 1h refused": true,
	} {
		onRig(t, script, func(t *testing.T, g *rig) {
			g.opts.Stamping = func(string, int32) Stamping { return RenewOld }
			if g.play(script); (g.part.halted != nil) != halts {
				t.Errorf("got %q", g.events)
			}
		})
	}
}

func TestWhereARejectedBatchIsSplit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		n           int
		named, want []int
	}{
		{10, nil, []int{5}}, {2, nil, []int{1}}, {10, []int{-1}, []int{5}}, {10, []int{10}, []int{5}},
		{10, []int{0}, []int{1}}, {10, []int{1}, []int{1, 2}}, {10, []int{8}, []int{8, 9}}, {10, []int{9}, []int{9}},
		{10, []int{7, -1, 3, 5}, []int{3, 4}},
	} {
		var named []sarama.ProduceResponseRecordError
		for _, i := range c.named {
			named = append(named, sarama.ProduceResponseRecordError{BatchIndex: int32(i)})
		}
		if got := splitPoints(c.n, named); !slices.Equal(got, c.want) {
			t.Errorf("%d records, of which the broker names %v: got %v, want %v", c.n, c.named, got, c.want)
		}
	}
}

func TestWhatTheErrorOfABatchExplains(t *testing.T) {
	t.Parallel()
	const compression = "kafka.compression is"
	ofBatch := new("of the batch")
	ofRecord := []sarama.ProduceResponseRecordError{{BatchIndexErrorMessage: new("of the record")}}
	unexplained := []sarama.ProduceResponseRecordError{{}}
	for name, c := range map[string]struct {
		code    sarama.KError
		message *string
		named   []sarama.ProduceResponseRecordError
		records int
		codec   sarama.CompressionCodec
		want    string // after the code's own text
	}{
		"no message":             {code: 87, records: 1},
		"an empty message":       {code: 87, message: new(""), records: 1},
		"a message":              {code: 87, message: ofBatch, records: 1, want: "(of the batch)"},
		"the only record's":      {code: 87, message: ofBatch, named: ofRecord, records: 1, want: "(of the record)"},
		"one of two records'":    {code: 87, message: ofBatch, named: ofRecord, records: 2, want: "(of the batch)"},
		"a record without one":   {code: 87, message: ofBatch, named: unexplained, records: 1, want: "(of the batch)"},
		"too large":              {code: 10, records: 1, want: "max.message.bytes"},
		"larger than a segment":  {code: 18, records: 1, want: "segment.bytes"},
		"a policy":               {code: 44, records: 1, want: "quotas and policies"},
		"an unsupported codec":   {code: 76, records: 1, codec: sarama.CompressionGZIP, want: compression},
		"an old message format":  {code: 43, records: 1, codec: sarama.CompressionGZIP, want: compression},
		"an invalid request":     {code: 42, records: 1, codec: sarama.CompressionZSTD, want: compression},
		"the same, uncompressed": {code: 42, records: 1},
	} {
		onRig(t, name, func(t *testing.T, g *rig) {
			g.publish(0, c.records)
			g.opts.codec = c.codec
			result := &sarama.ProduceResponseBlock{Err: c.code, ErrorMessage: c.message, RecordErrors: c.named}
			err := g.responseErrorLocked(result, g.part.queue[0])

			added := strings.TrimPrefix(err.Error(), conn.CodeError(c.code).Error())
			if !strings.Contains(added, c.want) || (added == "") != (c.want == "") || !errors.Is(err, c.code) {
				t.Errorf("got %q, want %q after the code", err, c.want)
			}
			if _, limit := errors.AsType[admin.TopicLimitError](err); limit != (c.code == sarama.ErrMessageSizeTooLarge) {
				t.Errorf("it is about the topic's limit: %t", limit)
			}
		})
	}
}

// A key may move to a new partition only after its earlier records are acknowledged.
func TestNewPartitionsAreUsedAfterTheLastAcknowledgement(t *testing.T) {
	t.Parallel()
	onRig(t, "two requests", func(t *testing.T, g *rig) {
		requests := []*request{g.sendNew(0), g.sendNew(1)}
		g.topic.grownTo = 3
		for i, want := range []int{2, 3} {
			if g.respond(requests[i], sarama.ErrNoError); len(g.topic.parts) != want {
				t.Errorf("after response %d, the topic has %d partitions", i+1, len(g.topic.parts))
			}
		}
	})
}

// A parked key is released once a redrive has passed the offset of its dead letter.
func TestAnAcknowledgedDeadLetterGivesItsOffsetToItsParkedKey(t *testing.T) {
	t.Parallel()
	for name, parks := range map[string]bool{"with parking": true, "without": false} {
		onRig(t, name, func(t *testing.T, g *rig) {
			if parks {
				g.opts.Parking = &Parking{
					Topic:     func(int32) string { return "dead" },
					Of:        func(*router.Record) (string, bool) { return "t", true },
					Retryable: func(*router.Record) (string, bool) { return "", false },
					Limit:     1,
				}
				g.parking = newParking(g.Publisher)
			}
			dead := g.topicLocked("dead")
			dead.limits, dead.limitsAt = defaultLimits, time.Now()
			g.addPartitionsLocked(dead, 1)
			g.opts.Judge = func(*poison.Poison, *router.Record) (*router.Record, bool) {
				return &router.Record{Topic: "dead", Key: []byte("k"), TimestampMillis: 1}, false
			}
			g.publish(0, 1)
			rejected := g.send(g.part)
			g.handleResponse(rejected, g.response(rejected, sarama.ErrInvalidRecord), nil)
			if g.replacements != 1 {
				t.Fatalf("%d dead letters wait after %q", g.replacements, g.events)
			}

			letter := g.send(dead.parts[0])
			resp := g.response(letter, sarama.ErrNoError)
			resp.Blocks["dead"] = resp.Blocks["t"]
			if g.handle(letter, resp, nil); g.replacements != 0 {
				t.Errorf("%d dead letters still wait", g.replacements)
			}
			if !parks {
				return
			}
			var offsets []letterOffset
			for _, key := range g.parking.keys {
				offsets = append(offsets, key.last...)
			}
			if !slices.Equal(offsets, []letterOffset{{0, 100}}) {
				t.Errorf("the parked keys have the offsets %v", offsets)
			}
		})
	}
}
