package deadletter

import (
	"context"
	"errors"
	"maps"
	"slices"

	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// A pass takes the waiting dead letters in the order of their topic, which is that of their commits. For each it sends
// the dead letter's own record, or else a stand-in from its table. One that stays holds back the later ones of its key.
//
// For example, a parked key has 1 (bad headers), 2 (sound), 3 (too large) and 4 (sound), and only row 1 is corrected.
// The pass sends the stand-in of 1 and the record of 2. Kafka refuses 3, which holds back 4. If the operator gives up,
// 3 ends and 4 is sent. A dead letter is given up only in its turn, when all that could be sent for it has failed.

// A batch is saved at once, so it bounds the duplicates after a crash.
const batchDeadLetters, batchBytes = 500, 16 << 20

// maxOutOfOrder is how many dead letters the stored state surely has room for, while an earlier one waits.
const maxOutOfOrder = 300

// RefusedError is the error of a record that no retry can publish.
type RefusedError struct{ Err error }

func (e *RefusedError) Error() string { return e.Err.Error() }
func (e *RefusedError) Unwrap() error { return e.Err }

func isRefusal(err error) bool { return errors.As(err, new(*RefusedError)) }

// Sender publishes records. Any error but a [RefusedError] ends a pass.
type Sender interface {
	// Prepare gives a record its final bytes, and refuses it if that needs no attempt.
	Prepare(ctx context.Context, rec *router.Record) error
	// Send publishes records in order, and returns those that Kafka has acknowledged, also with an error. Nothing
	// follows a refused record into its partition.
	Send(ctx context.Context, records ...*router.Record) (acked []*router.Record, err error)
}

// RepairOptions is what may be done for a dead letter, besides sending its own record. The zero value is nothing.
type RepairOptions struct {
	Delivered bool           // Kafka has its row already
	Postponed bool           // nothing may be sent in this pass
	Corrected *router.Record // of its row; the copies of one dead letter share it, and it is sent once
	GiveUp    bool           // if neither record can be published
}

// Plan says what a pass does. The zero value redrives. The functions may be nil.
type Plan struct {
	// DryRun sends and stores nothing, and assumes that Kafka takes each prepared record.
	DryRun        bool
	RepairOptions func(*Entry) RepairOptions
	// OnFailure gets each dead letter that fails, given up or not, with the reason.
	OnFailure func(e *Entry, failure error)
	// OnRepaired gets the dead letters that this pass has published as repaired, before that is stored.
	OnRepaired func([]*Entry)
}

// Result counts what has become of the waiting dead letters.
type Result struct {
	Published int // by their own records
	Repaired  int // as repaired, usually by their stand-ins
	Delivered int // before the pass
	Discarded int

	// These stay.
	Unpublishable, Refused, Blocked int
}

// Resolved returns how many no longer wait.
func (r Result) Resolved() int { return r.Published + r.Repaired + r.Delivered + r.Discarded }

// Remaining returns how many still do.
func (r Result) Remaining() int { return r.Unpublishable + r.Refused + r.Blocked }

// RedriveRun is one command's work on a Queue.
type RedriveRun struct {
	Result Result // so far

	queue      *Queue
	sender     Sender
	plan       Plan
	order      publishOrder
	batch      []*attempt              // of one partition
	valueBytes int                     // of its values
	sent       map[*router.Record]bool // of its records
	// sendsInBulk is set while Kafka refuses nothing. Otherwise records are sent one by one, because a refusal leaves others
	// acknowledged out of turn, which a later pass may repeat.
	sendsInBulk bool
}

// NewRedriveRun sends nothing yet.
func (q *Queue) NewRedriveRun(sender Sender, plan Plan) *RedriveRun {
	budget := maxOutOfOrder
	for _, p := range q.progress.partitions {
		beforeOffset, _ := slices.BinarySearch(p.DiscardedOffsets, p.offset)
		budget -= len(p.DiscardedOffsets) - beforeOffset
	}

	return &RedriveRun{
		queue: q, sender: sender, plan: plan, sent: map[*router.Record]bool{},
		order: publishOrder{
			parksKeys: q.progress.options.ParksKeys, outOfOrderBudget: budget,
			blockedKeys: map[orderKey]bool{}, blockedTopics: map[partitionTopic]bool{}, sentCorrected: map[*router.Record]bool{},
		},
	}
}

// ReachedEnd reports whether the stored offsets are after all that was read, so that the relay can release every key.
func (q *Queue) ReachedEnd() bool {
	for partition, end := range q.endOffsets {
		if q.progress.partitions[partition].offset < end {
			return false
		}
	}
	return true
}

// Run takes the dead letters that a part of the topic has now. Progress up to an error is saved.
func (p *RedriveRun) Run(ctx context.Context, what kafka.Reading) error {
	err := p.queue.Read(ctx, what, func(e *Entry, message kafka.Letter) error { return p.addToBatch(ctx, e, message) })
	if err == nil {
		err = p.flush(ctx)
	}

	for partition := range p.queue.endOffsets { // its last messages may be another relay's
		if err == nil && !p.plan.DryRun {
			err = p.queue.saveProgress(partition, nil)
		}
	}
	return err
}

func (p *RedriveRun) addToBatch(ctx context.Context, e *Entry, message kafka.Letter) error {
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
	own, _ := relay.Redrive(message.Record) // e.Unpublishable has the error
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

// flush takes the batch, and stores its states.
func (p *RedriveRun) flush(ctx context.Context) (failed error) {
	batch := p.batch
	p.batch, p.valueBytes = nil, 0
	if len(batch) == 0 {
		return nil
	}

	defer clear(p.sent)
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

// predictRecords returns the records that a batch sends if Kafka refuses none.
func (p *RedriveRun) predictRecords(batch []*attempt) (records []*router.Record) {
	trial := p.order
	trial.blockedKeys, trial.blockedTopics, trial.sentCorrected = maps.Clone(trial.blockedKeys), maps.Clone(trial.blockedTopics), maps.Clone(trial.sentCorrected)
	for _, a := range batch {
		_, _, _ = trial.process(a, func(rec *router.Record) error {
			records = append(records, rec)
			return nil
		})
	}
	return records
}

// send publishes those of some records that are not sent yet.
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
