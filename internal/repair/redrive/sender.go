package redrive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

// This file sends redriven records through the same Kafka sink that the relay uses. The sink is asynchronous: it takes
// records with sequence numbers, and reports acknowledgements and refusals through callbacks. A redrive run needs a
// blocking call that returns exactly which records Kafka has acknowledged, because only those may be stored as
// redriven. kafkaSender adapts the sink to that interface, deadletter.Sender. Queue.Publish creates one for each run.
//
// If Kafka refuses a record that was sent alone, the sink drops the record and stays usable. If the record was one of
// several, the sink halts its partition, so that no later record overtakes it. The next Send then starts a new sink.

// ackTimeout limits how long one Send waits for Kafka's acknowledgements.
const ackTimeout = 2 * time.Minute

var errNoAck = fmt.Errorf("the brokers did not acknowledge the dead letters within %v", ackTimeout)

// kafkaSender implements deadletter.Sender. It starts its sink when the first record is sent.
type kafkaSender struct {
	options        *Options
	dryRun         bool
	existingTopics []string // sorted; nil if missing topics are created automatically
	warnings       []string // the sink's warnings, saved when it is stopped

	sink     *publisher.Publisher // nil while no sink is running
	stopSink func()               // stops the sink, and waits until it has stopped

	// mu guards the fields below, which describe the current Send and are also used by the sink's callbacks.
	mu            sync.Mutex
	firstSequence uint64 // the sequence number of records[0]
	records       []*router.Record
	acked         []*router.Record
	refusal       error                   // the RefusedError, if a record was refused
	abort         context.CancelCauseFunc // ends the current Send
}

func newKafkaSender(ctx context.Context, o *Options, dryRun bool) (s *kafkaSender, err error) {
	s = &kafkaSender{options: o, dryRun: dryRun}
	if create := o.Kafka.CreateTopics; !create.Enabled && !create.ByBroker {
		s.existingTopics, err = publisher.ListTopics(ctx, o.Kafka)
	}
	return s, err
}

// Prepare implements deadletter.Sender. It refuses a record whose topic does not exist and would not be created,
// because the sink would keep waiting for that topic. A record has a Subject if its schema rejected the value the first
// time, and Prepare then encodes the value again.
func (s *kafkaSender) Prepare(ctx context.Context, rec *router.Record) error {
	_, exists := slices.BinarySearch(s.existingTopics, rec.Topic)
	switch {
	case !exists && s.existingTopics != nil:
		return &deadletter.RefusedError{Err: fmt.Errorf("topic %s does not exist, or ACLs hide it", rec.Topic)}
	case rec.Subject == "", s.dryRun: // a dry run must not encode, because encoding may register a schema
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

// Send implements deadletter.Sender. If ctx ends, Send still waits a few seconds for the acknowledgements of the
// records that are in flight.
func (s *kafkaSender) Send(ctx context.Context, records ...*router.Record) (acked []*router.Record, _ error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer time.AfterFunc(ackTimeout, func() { abort(errNoAck) }).Stop()

	s.mu.Lock()
	// s.records still has the records of the previous Send, so the sequence numbers continue after those.
	s.firstSequence += uint64(len(s.records))
	s.records, s.acked, s.refusal, s.abort = records, nil, nil, abort
	s.mu.Unlock()

	if err := s.connect(ctx); err != nil {
		return nil, err
	}

	// ctx has ended if the caller has canceled it, if ackTimeout has passed, or if the sink has stopped or halted a
	// partition. If ctx already has a cause, abort keeps that cause.
	if err := s.publish(ctx); err != nil || ctx.Err() != nil {
		abort(err)
		err = s.drainAfterAbort(ctx)
		return s.acked, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acked, s.refusal
}

// publish passes the records to the sink, and waits for their acknowledgements. If the sink refuses a record
// immediately, the records after it are not sent.
func (s *kafkaSender) publish(ctx context.Context) error {
	for i, rec := range s.records {
		err := s.sink.Publish(ctx, rec, s.firstSequence+uint64(i))
		if bad, refused := errors.AsType[*poison.Poison](err); refused {
			s.handleRefusal(bad, rec)
			break
		}
		if err != nil {
			return err
		}
	}
	return s.sink.Drain(ctx)
}

// drainAfterAbort waits for the records that are still in flight after a Send was aborted, and then stops the sink. It
// returns the cause of the abort, together with any stall that the sink reports.
func (s *kafkaSender) drainAfterAbort(aborted context.Context) error {
	defer s.disconnect()
	err := context.Cause(aborted)

	// After a refusal the run continues, and would send a record again whose outcome is unknown. So wait the full time for
	// all outcomes, and end the run with errNoAck if that fails. Any other error ends the run anyway, so wait only
	// briefly.
	wait := ackTimeout
	if !errors.As(err, new(*deadletter.RefusedError)) {
		wait = stopTimeout
		for _, stall := range problem.Lines(s.sink.Stats().Stalled) {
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

// connect starts a sink unless one is running. The sink outlives ctx, and runs until disconnect is called.
func (s *kafkaSender) connect(ctx context.Context) error {
	if s.sink != nil {
		return nil
	}
	// The sink calls Judge to ask what to do with a refused record, and Poisoned once it has halted a partition.
	out, err := publisher.New(s.options.Kafka, sink.Hooks{
		Acked: s.recordAcks, Judge: s.handleRefusal, Poisoned: func(bad *poison.Poison) { s.abortSend(refusalOf(bad)) },
	})
	if err != nil {
		return err
	}

	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var done sync.WaitGroup
	done.Go(func() { s.abortSend(out.Run(running)) })
	s.sink = out
	s.stopSink = func() {
		cancel()
		done.Wait()
	}
	return nil
}

func (s *kafkaSender) disconnect() {
	if s.sink != nil {
		s.warnings = problem.Lines(s.sink.Stats().Warnings)
		s.stopSink()
		s.sink = nil
	}
}

// recordAcks is the sink's callback for acknowledged sequence numbers.
func (s *kafkaSender) recordAcks(numbers []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The sink also acknowledges a record that handleRefusal has dropped, although Kafka does not have that record.
	if dropped := s.refusal != nil && len(s.records) == 1; dropped {
		return
	}

	for _, n := range numbers {
		s.acked = append(s.acked, s.records[n-s.firstSequence])
	}
}

// handleRefusal records that a record was refused. If the record was sent alone, it tells the sink to drop the record,
// so that the sink stays usable. Otherwise the sink halts the record's partition, which aborts the Send.
func (s *kafkaSender) handleRefusal(bad *poison.Poison, _ *router.Record) (_ *router.Record, drop bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusal = refusalOf(bad)
	return nil, len(s.records) == 1
}

func (s *kafkaSender) abortSend(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.abort(cause)
}

// refusalOf converts the sink's error for a poison record to a deadletter.RefusedError. A redrive never calls Refuse,
// so the cause in bad is always the publisher's own error.
func refusalOf(bad *poison.Poison) error { return &deadletter.RefusedError{Err: bad.Err} }
