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
const batchLetters, batchBytes = 500, 16 << 20

// maxPassing is how many dead letters the stored state surely has room for, while an earlier one waits.
const maxPassing = 300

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

// Remedy is what may be done for a dead letter, besides sending its own record. The zero value is nothing.
type Remedy struct {
	Delivered bool           // Kafka has its row already
	Postponed bool           // nothing may be sent in this pass
	StandIn   *router.Record // of its row; the copies of one dead letter share it, and it is sent once
	GiveUp    bool           // if neither record can be published
}

// Plan says what a pass does. The zero value redrives. The functions may be nil.
type Plan struct {
	// DryRun sends and stores nothing, and assumes that Kafka takes each prepared record.
	DryRun bool
	Remedy func(*Entry) Remedy
	// Report gets each dead letter that fails, given up or not, with the reason.
	Report func(e *Entry, why error)
	// Repaired gets the dead letters that this pass has published as repaired, before that is stored.
	Repaired func([]*Entry)
}

// Result counts what has become of the waiting dead letters.
type Result struct {
	Published int // by their own records
	StoodIn   int // as repaired, usually by their stand-ins
	Delivered int // before the pass
	GivenUp   int

	// These stay.
	Unpublishable, Refused, Held int
}

// Ended returns how many no longer wait.
func (r Result) Ended() int { return r.Published + r.StoodIn + r.Delivered + r.GivenUp }

// Left returns how many still do.
func (r Result) Left() int { return r.Unpublishable + r.Refused + r.Held }

// Pass is one command's work on a Queue.
type Pass struct {
	Result Result // so far

	q      *Queue
	sender Sender
	plan   Plan
	order  order
	batch  []*turn                 // of one partition
	bytes  int                     // of its values
	sent   map[*router.Record]bool // of its records
	// inBulk is set while Kafka refuses nothing. Otherwise records are sent one by one, because a refusal leaves others
	// acknowledged out of turn, which a later pass may repeat.
	inBulk bool
}

// NewPass sends nothing yet.
func (q *Queue) NewPass(sender Sender, plan Plan) *Pass {
	spare := maxPassing
	for _, p := range q.progress.places {
		passed, _ := slices.BinarySearch(p.Offsets, p.offset)
		spare -= len(p.Offsets) - passed
	}

	return &Pass{
		q: q, sender: sender, plan: plan, sent: map[*router.Record]bool{},
		order: order{
			parks: q.progress.o.ParksKeys, spare: spare,
			keys: map[orderKey]bool{}, lanes: map[lane]bool{}, stoodIn: map[*router.Record]bool{},
		},
	}
}

// ReachedEnd reports whether the stored offsets are after all that was read, so that the relay can release every key.
func (q *Queue) ReachedEnd() bool {
	for partition, end := range q.ends {
		if q.progress.places[partition].offset < end {
			return false
		}
	}
	return true
}

// Run takes the dead letters that a part of the topic has now. Progress up to an error is saved.
func (p *Pass) Run(ctx context.Context, what kafka.Reading) error {
	err := p.q.Read(ctx, what, func(e *Entry, message kafka.Letter) error { return p.add(ctx, e, message) })
	if err == nil {
		err = p.flush(ctx)
	}

	for partition := range p.q.ends { // its last messages may be another relay's
		if err == nil && !p.plan.DryRun {
			err = p.q.save(partition, nil)
		}
	}
	return err
}

func (p *Pass) add(ctx context.Context, e *Entry, message kafka.Letter) error {
	if !e.State.Waits() {
		return nil
	}
	nextPartition := len(p.batch) > 0 && p.batch[0].Location.Partition != e.Location.Partition
	if nextPartition || len(p.batch) == batchLetters || p.bytes >= batchBytes {
		if err := p.flush(ctx); err != nil {
			return err
		}
	}

	t := &turn{Entry: e, why: e.Unpublishable}
	if p.plan.Remedy != nil {
		t.Remedy = p.plan.Remedy(e)
	}
	own, _ := relay.Redrive(message.Record) // e.Unpublishable has the error
	for _, rec := range []*router.Record{own, t.StandIn} {
		if rec == nil {
			continue
		}
		switch err := p.sender.Prepare(ctx, rec); {
		case err == nil:
			t.records = append(t.records, rec)
		case isRefusal(err):
			t.why = err
		default:
			return err
		}
	}

	p.batch = append(p.batch, t)
	p.bytes += len(message.Record.Value)
	return nil
}

// flush takes the batch, and stores its states.
func (p *Pass) flush(ctx context.Context) (failed error) {
	batch := p.batch
	p.batch, p.bytes = nil, 0
	if len(batch) == 0 {
		return nil
	}

	defer clear(p.sent)
	inBulk := p.inBulk
	p.inBulk = true
	if inBulk {
		if err := p.send(ctx, p.foresee(batch)...); !isRefusal(err) {
			failed = err
		}
	}

	ended := map[int64]State{}
	var repaired []*Entry
	for _, t := range batch {
		state, why, err := p.order.take(t, func(rec *router.Record) error {
			if failed != nil && !p.sent[rec] {
				return failed
			}
			return p.send(ctx, rec)
		})
		if err != nil {
			failed = err
			break
		}

		t.State = state
		p.count(t, why)
		if !state.Waits() {
			ended[t.Location.Offset] = state
		}
		if state == Repaired && !t.Delivered {
			repaired = append(repaired, t.Entry)
		}
	}

	if p.plan.DryRun {
		return failed
	}
	if len(repaired) > 0 && p.plan.Repaired != nil {
		p.plan.Repaired(repaired)
	}
	return errors.Join(failed, p.q.save(batch[0].Location.Partition, ended))
}

// foresee returns the records that a batch sends if Kafka refuses none.
func (p *Pass) foresee(batch []*turn) (records []*router.Record) {
	trial := p.order
	trial.keys, trial.lanes, trial.stoodIn = maps.Clone(trial.keys), maps.Clone(trial.lanes), maps.Clone(trial.stoodIn)
	for _, t := range batch {
		_, _, _ = trial.take(t, func(rec *router.Record) error {
			records = append(records, rec)
			return nil
		})
	}
	return records
}

// send publishes those of some records that are not sent yet.
func (p *Pass) send(ctx context.Context, records ...*router.Record) error {
	records = slices.DeleteFunc(records, func(rec *router.Record) bool { return p.sent[rec] })
	if len(records) == 0 || p.plan.DryRun {
		return nil
	}

	acked, err := p.sender.Send(ctx, records...)
	for _, rec := range acked {
		p.sent[rec] = true
	}
	p.inBulk = p.inBulk && err == nil
	return err
}

func (p *Pass) count(t *turn, why error) {
	switch r := &p.Result; {
	case t.State == Redriven:
		r.Published++
	case t.Delivered:
		r.Delivered++
	case t.State == Repaired:
		r.StoodIn++
	case t.State == GivenUp:
		r.GivenUp++
	case why == nil:
		r.Held++
	case isRefusal(why):
		r.Refused++
	default:
		r.Unpublishable++
	}

	if why != nil && p.plan.Report != nil {
		p.plan.Report(t.Entry, why)
	}
}
