package redrive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/relay/kafkasink"
	"outbox-relay/router"
)

// ackTimeout bounds one wait for Kafka's acknowledgements.
const ackTimeout = 2 * time.Minute

var errNoAck = fmt.Errorf("the brokers did not acknowledge the dead letters within %v", ackTimeout)

// kafkaSender implements deadletter.Sender. It connects on demand.
type kafkaSender struct {
	options        *Options
	dryRun         bool
	existingTopics []string // the sorted topics; nil if missing ones are created
	warnings       []string

	sink     *kafkasink.Sink // may be nil
	stopSink func()          // returns once it has stopped

	mu            sync.Mutex // guards the rest against the sink's callbacks
	firstSequence uint64     // the sequence number of records[0]
	records       []*router.Record
	acked         []*router.Record
	refusal       error
	abort         context.CancelCauseFunc // ends the present Send
}

func newKafkaSender(ctx context.Context, o *Options, dryRun bool) (s *kafkaSender, err error) {
	s = &kafkaSender{options: o, dryRun: dryRun}
	if create := o.Kafka.CreateTopics; !create.Enabled && !create.ByBroker {
		s.existingTopics, err = kafka.ListTopics(ctx, o.Kafka)
	}
	return s, err
}

// Prepare refuses a record for whose topic the sink would wait, and frames a value that its schema has rejected before.
func (s *kafkaSender) Prepare(ctx context.Context, rec *router.Record) error {
	_, exists := slices.BinarySearch(s.existingTopics, rec.Topic)
	switch {
	case !exists && s.existingTopics != nil:
		return &deadletter.RefusedError{Err: fmt.Errorf("topic %s does not exist, or ACLs hide it", rec.Topic)}
	case rec.Subject == "", s.dryRun: // framing may register a schema
		return nil
	case s.options.Encoder == nil:
		return &deadletter.RefusedError{Err: errors.New("its value needs a schema, and no rule has one")}
	}

	err := s.options.Encoder.Encode(ctx, rec)
	if errors.As(err, new(*router.Poison)) {
		return &deadletter.RefusedError{Err: err}
	}
	return err
}

// Send implements deadletter.Sender. After ctx has ended it waits a few seconds for what it has sent.
func (s *kafkaSender) Send(ctx context.Context, records ...*router.Record) (acked []*router.Record, _ error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer time.AfterFunc(ackTimeout, func() { abort(errNoAck) }).Stop()

	s.mu.Lock()
	s.firstSequence += uint64(len(s.records))
	s.records, s.acked, s.refusal, s.abort = records, nil, nil, abort
	s.mu.Unlock()

	if err := s.connect(ctx); err != nil {
		return nil, err
	}
	if err := s.publish(ctx); err != nil || ctx.Err() != nil {
		abort(err)
		err = s.drainAfterAbort(ctx)
		return s.acked, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acked, s.refusal
}

// publish stops at a record that the sink itself refuses.
func (s *kafkaSender) publish(ctx context.Context) error {
	for i, rec := range s.records {
		err := s.sink.Publish(ctx, rec, s.firstSequence+uint64(i))
		if poison, refused := errors.AsType[*relay.Poison](err); refused {
			s.handleRefusal(poison, rec)
			break
		}
		if err != nil {
			return err
		}
	}
	return s.sink.Drain(ctx)
}

// drainAfterAbort ends the sink after a Send was aborted, and returns the cause.
func (s *kafkaSender) drainAfterAbort(aborted context.Context) error {
	defer s.disconnect()
	err := context.Cause(aborted)
	wait := ackTimeout // the pass goes on after a refusal, so nothing may stay in flight
	if !errors.As(err, new(*deadletter.RefusedError)) {
		wait = stopTimeout
		for _, stall := range s.sink.Stats().Stalled {
			err = fmt.Errorf("%w; %s", err, stall)
		}
	}

	last, done := context.WithTimeout(context.WithoutCancel(aborted), wait)
	defer done()
	if s.sink.Drain(last) != nil && wait == ackTimeout {
		return errNoAck
	}
	return err
}

func (s *kafkaSender) connect(ctx context.Context) error {
	if s.sink != nil {
		return nil
	}
	sink, err := kafkasink.New(s.options.Kafka, relay.SinkHooks{
		Acked: s.recordAcks, Judge: s.handleRefusal, Poisoned: func(poison *relay.Poison) { s.abortSend(refusalOf(poison)) },
	})
	if err != nil {
		return err
	}

	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var done sync.WaitGroup
	done.Go(func() { s.abortSend(sink.Run(running)) })
	s.sink = sink
	s.stopSink = func() {
		cancel()
		done.Wait()
	}
	return nil
}

func (s *kafkaSender) disconnect() {
	if s.sink != nil {
		s.warnings = s.sink.Stats().Warnings
		s.stopSink()
		s.sink = nil
	}
}

func (s *kafkaSender) recordAcks(numbers []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if dropped := s.refusal != nil && len(s.records) == 1; dropped {
		return
	}
	for _, n := range numbers {
		s.acked = append(s.acked, s.records[n-s.firstSequence])
	}
}

// handleRefusal drops a refused record that is sent alone, so that the sink can go on. Any other halts its partition.
func (s *kafkaSender) handleRefusal(poison *relay.Poison, _ *router.Record) (_ *router.Record, drop bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusal = refusalOf(poison)
	return nil, len(s.records) == 1
}

func (s *kafkaSender) abortSend(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.abort(cause)
}

func refusalOf(poison *relay.Poison) error {
	if cause, ok := errors.AsType[*kafka.PoisonError](poison); ok {
		return &deadletter.RefusedError{Err: cause}
	}
	return &deadletter.RefusedError{Err: poison}
}
