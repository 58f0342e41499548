package deadletter

import (
	"context"
	"errors"
	"maps"
	"slices"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// This file publishes the pending dead letters of a Queue. A run takes them in offset order, which is the order in
// which their rows were committed. It first tries each dead letter's "own record", which is the record that the dead
// letter contains. If that fails, a repair, which fix runs, can send the corrected row instead, or discard the dead
// letter. A dead letter that stays pending can block later ones, and publishOrder decides which.
//
// For example, under park_keys one key has the dead letters 1 (invalid headers), 2 (valid), 3 (too large) and 4
// (valid), and the operator has corrected only row 1. A repair sends the corrected row 1 and the own record of 2. Kafka
// refuses 3, which blocks 4. With --give-up, 3 is discarded after every record for it has failed, and 4 is then sent.

// These constants limit a batch by its number of dead letters and by the size of their values. The states are saved
// after each batch, so a crash duplicates at most one batch.
const batchDeadLetters, batchBytes = 500, 16 << 20

// RefusedError wraps the error of a record that cannot be published, however often it is retried.
type RefusedError struct{ Err error }

func (e *RefusedError) Error() string { return e.Err.Error() }
func (e *RefusedError) Unwrap() error { return e.Err }

func isRefusal(err error) bool { return errors.As(err, new(*RefusedError)) }

// Sender publishes records. A [RefusedError] affects only one record, and any other error ends the run.
type Sender interface {
	// Prepare encodes a record with its schema, if it needs that. It returns a RefusedError if it can tell without sending
	// the record that publishing would fail.
	Prepare(ctx context.Context, rec *router.Record) error
	// Send publishes records in order. It returns the records that Kafka has acknowledged, even together with an error.
	// After a record is refused, no later record of the call is sent to the same partition.
	Send(ctx context.Context, records ...*router.Record) (acked []*router.Record, err error)
}

// RepairOptions says what a run may do with one dead letter, besides sending the record that the dead letter contains.
// The zero value allows nothing else.
type RepairOptions struct {
	Delivered bool // the row is already in Kafka, so the dead letter is stored as repaired and nothing is sent
	Postponed bool // the dead letter must stay pending in this run
	// Corrected is the record of the row as it is in its table now, or nil. If a row has several dead letters, they
	// share this pointer, and the record is sent only once.
	Corrected *router.Record
	GiveUp    bool // discard the dead letter if neither its own record nor Corrected can be published
}

// Plan configures a run. The zero value is a plain redrive, which sends only own records. Each function may be nil.
type Plan struct {
	// DryRun sends and stores nothing, and assumes that Kafka would accept each record that Prepare accepts.
	DryRun bool
	// RepairOptions makes the run a repair. It is called for each pending dead letter.
	RepairOptions func(*Entry) RepairOptions
	// OnFailure is called for each dead letter that cannot be published, whether or not it is then discarded.
	OnFailure func(e *Entry, failure error)
	// OnRepaired is called with the dead letters that a batch has published and will store as repaired, before their
	// states are stored.
	OnRepaired func([]*Entry)
}

// Result counts the dead letters that were pending, by what the run did with them.
type Result struct {
	Published int // redriven: their own records were published
	Repaired  int // published and stored as repaired, usually as corrected rows
	Delivered int // their rows were in Kafka before the run
	Discarded int

	// These dead letters are still pending. Unpublishable ones have no complete record, Refused ones failed with a
	// RefusedError, and Blocked ones were not tried, because they were postponed or an earlier dead letter is pending.
	Unpublishable, Refused, Blocked int
}

// Resolved returns the number of dead letters that are no longer pending.
func (r Result) Resolved() int { return r.Published + r.Repaired + r.Delivered + r.Discarded }

// Remaining returns the number of dead letters that are still pending.
func (r Result) Remaining() int { return r.Unpublishable + r.Refused + r.Blocked }

// RedriveRun publishes the pending dead letters of a Queue for one command.
type RedriveRun struct {
	Result Result // the totals of all calls of Run so far

	queue      *Queue
	sender     Sender
	plan       Plan
	order      publishOrder
	batch      []*attempt              // the dead letters for the next flush, all from one partition
	valueBytes int                     // the total size of the batch's values
	sent       map[*router.Record]bool // the batch's records that Kafka has acknowledged
	// sendsInBulk is set if the previous batch had no error. The next batch is then sent in a single call, which is
	// faster. Otherwise, and in the first batch, records are sent one by one. That is safer, because after a refusal in a
	// bulk send, Kafka may have acknowledged later records that cannot be stored as redriven. A later run may duplicate
	// those records.
	sendsInBulk bool
}

// NewRedriveRun returns a run that publishes through sender. Nothing is sent until Run is called.
func (q *Queue) NewRedriveRun(sender Sender, plan Plan) *RedriveRun {
	return &RedriveRun{
		queue: q, sender: sender, plan: plan, sent: map[*router.Record]bool{},
		order: publishOrder{
			parksKeys:   q.progress.options.ParksKeys,
			blockedKeys: map[orderKey]bool{}, blockedTopics: map[partitionTopic]bool{}, sentCorrected: map[*router.Record]bool{},
		},
	}
}

// ReachedEnd reports whether each partition's committed offset is past every message that the Queue has read. The relay
// can then release all parked keys.
func (q *Queue) ReachedEnd() bool {
	for partition, end := range q.endOffsets {
		if q.progress.partitions[partition].offset < end {
			return false
		}
	}
	return true
}

// Run processes the pending dead letters in the part of the topic that what selects. It does not wait for new dead
// letters, but can be called again. If it fails, the states that flush has reached are saved. If reading or preparing
// fails, the unfinished batch is not sent, and its dead letters stay pending.
func (p *RedriveRun) Run(ctx context.Context, what publisher.Reading) error {
	err := p.queue.Read(ctx, what, func(e *Entry, message publisher.Letter) error { return p.addToBatch(ctx, e, message) })
	if err == nil {
		err = p.flush(ctx)
	}

	// saveProgress advances a partition's offset as far as the pending dead letters allow. Here, that moves it past any
	// messages at the end that were in no batch, such as the dead letters of another relay.
	var noNewStates map[int64]State
	for partition := range p.queue.endOffsets {
		if err == nil && !p.plan.DryRun {
			err = p.queue.saveProgress(partition, noNewStates)
		}
	}
	return err
}

// addToBatch prepares the records of a pending dead letter and adds it to the batch. It first flushes the batch if that
// is full or belongs to another partition.
func (p *RedriveRun) addToBatch(ctx context.Context, e *Entry, message publisher.Letter) error {
	if !e.State.IsPending() {
		return nil
	}

	nextPartition := len(p.batch) > 0 && p.batch[0].Location.Partition != e.Location.Partition
	if nextPartition || len(p.batch) == batchDeadLetters || p.valueBytes >= batchBytes {
		if err := p.flush(ctx); err != nil {
			return err
		}
	}

	a := &attempt{Entry: e, prepareErr: e.Unpublishable}
	if p.plan.RepairOptions != nil {
		a.RepairOptions = p.plan.RepairOptions(e)
	}

	own, _ := poison.Redrive(message.Record) // own is nil after an error, which is already in e.Unpublishable
	for _, rec := range []*router.Record{own, a.Corrected} {
		if rec == nil {
			continue
		}
		switch err := p.sender.Prepare(ctx, rec); {
		case err == nil:
			a.records = append(a.records, rec)
		case isRefusal(err):
			a.prepareErr = err
		default:
			return err
		}
	}

	p.batch = append(p.batch, a)
	p.valueBytes += len(message.Record.Value)
	return nil
}

// flush publishes the batch, and stores the new states of its dead letters. It also stores the states that were reached
// before an error.
func (p *RedriveRun) flush(ctx context.Context) (failed error) {
	batch := p.batch
	p.batch, p.valueBytes = nil, 0
	if len(batch) == 0 {
		return nil
	}

	defer clear(p.sent)
	// A bulk send only publishes the records ahead of time. The loop below still decides each state, and sends any record
	// that was not acknowledged. So a refusal can be ignored here: the loop will get it again. p.sendsInBulk is set for
	// the next batch, and p.send clears it at the first error.
	inBulk := p.sendsInBulk
	p.sendsInBulk = true
	if inBulk {
		if err := p.send(ctx, p.predictRecords(batch)...); !isRefusal(err) {
			failed = err
		}
	}

	resolved := map[int64]State{}
	var repaired []*Entry
	for _, a := range batch {
		state, failure, err := p.order.process(a, func(rec *router.Record) error {
			// After the bulk send has failed, send nothing more, but still accept the records that were acknowledged.
			if failed != nil && !p.sent[rec] {
				return failed
			}
			return p.send(ctx, rec)
		})
		if err != nil {
			failed = err
			break
		}

		a.State = state
		p.recordResult(a, failure)
		if !state.IsPending() {
			resolved[a.Location.Offset] = state
		}
		// A Delivered row was in Kafka before the run, so this batch has not published it.
		if state == Repaired && !a.Delivered {
			repaired = append(repaired, a.Entry)
		}
	}

	if p.plan.DryRun {
		return failed
	}
	if len(repaired) > 0 && p.plan.OnRepaired != nil {
		p.plan.OnRepaired(repaired)
	}
	return errors.Join(failed, p.queue.saveProgress(batch[0].Location.Partition, resolved))
}

// predictRecords returns the records that the batch will send if Kafka refuses none. It simulates the batch on a copy
// of p.order.
func (p *RedriveRun) predictRecords(batch []*attempt) (records []*router.Record) {
	trial := p.order
	trial.blockedKeys, trial.blockedTopics, trial.sentCorrected = maps.Clone(trial.blockedKeys),
		maps.Clone(trial.blockedTopics), maps.Clone(trial.sentCorrected)
	for _, a := range batch {
		_, _, _ = trial.process(a, func(rec *router.Record) error {
			records = append(records, rec)
			return nil
		})
	}
	return records
}

// send publishes the given records, except for those that Kafka has already acknowledged in this batch. It may modify
// the slice. In a dry run, it sends nothing and returns nil, as if Kafka had accepted every record.
func (p *RedriveRun) send(ctx context.Context, records ...*router.Record) error {
	records = slices.DeleteFunc(records, func(rec *router.Record) bool { return p.sent[rec] })
	if len(records) == 0 || p.plan.DryRun {
		return nil
	}

	acked, err := p.sender.Send(ctx, records...)
	for _, rec := range acked {
		p.sent[rec] = true
	}
	p.sendsInBulk = p.sendsInBulk && err == nil
	return err
}

// recordResult adds a processed dead letter to p.Result, and reports its failure, if any, to Plan.OnFailure. The order
// of the cases matters: a Delivered dead letter also has the state Repaired, and the last three cases apply only to
// dead letters that are still pending.
func (p *RedriveRun) recordResult(a *attempt, failure error) {
	switch r := &p.Result; {
	case a.State == Redriven:
		r.Published++
	case a.Delivered:
		r.Delivered++
	case a.State == Repaired:
		r.Repaired++
	case a.State == Discarded:
		r.Discarded++
	case failure == nil:
		r.Blocked++
	case isRefusal(failure):
		r.Refused++
	default:
		r.Unpublishable++
	}

	if failure != nil && p.plan.OnFailure != nil {
		p.plan.OnFailure(a.Entry, failure)
	}
}
