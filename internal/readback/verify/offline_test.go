package verify

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
)

// Offline is all that a comparison would read from MySQL and Kafka. Each topic has one partition.
type Offline struct {
	Table, Binlog []*outboxread.Row
	InFlight      []*outboxread.Row // of Binlog
	SkippedByHand map[string]bool
	BeforeStart   map[string]bool // by id; the history cannot tell whether a filtered snapshot has read such a row
	Topics        map[string][]*sarama.ConsumerMessage
	MaxValue      int // bytes that a topic takes
	Losses        loss.List
}

// Compare is Verifier.Verify. With Request.ID it reads what a trace does.
func (o *Offline) Compare(ctx context.Context, v *Verifier, q Request) (*Report, error) {
	r := v.newRun(q)
	defer r.store.entries.Close()
	r.losses, r.store.filter = o.Losses, &bloomFilter{words: make([]uint64, 64)}
	r.topics.described = func(name string) (t kafkaread.Topic, _ error) {
		if _, exists := o.Topics[name]; exists {
			t.Partitions = 1
		}
		return t, nil
	}
	r.poisonRows.searchTopics = func(_ context.Context, s topicSearch, visit func(*sarama.ConsumerMessage)) error {
		for _, name := range slices.DeleteFunc(slices.Sorted(maps.Keys(o.Topics)), s.skipsTopic) {
			for _, m := range o.Topics[name] {
				visit(m)
			}
		}
		return nil
	}

	err := cmp.Or(
		o.addRows(ctx, r), r.store.pairRows(ctx, r.tables, &r.builder.ruleHistory),
		o.addRecords(ctx, r), o.addInFlight(ctx, r),
	)
	if err != nil {
		return nil, err
	}
	return r.join(ctx)
}

func (o *Offline) addRows(ctx context.Context, r *run) error {
	q := &r.request
	each := func(rows []*outboxread.Row, visit func(*outboxread.Row) error) (err error) {
		for _, row := range rows {
			if id := string(row.ID); q.MatchesIDs(row) && cmp.Or(q.ID, id) == id {
				err = cmp.Or(err, visit(row))
			}
		}
		return err
	}
	r.source.repairReaders = RowReaders{
		Binlog: func(_ context.Context, visit func(*outboxread.Row) error) error { return each(o.Binlog, visit) },
		Tables: func(_ context.Context, _ outboxread.Scan, visit func(*outboxread.Row) error) error {
			return each(o.Table, visit)
		},
	}
	r.onRow = func(row *outboxread.Row, d *expectedSet) error {
		// These come from the history of the rules.
		d.routing |= factIf(isOversized, r.SkipsPoison(0) && len(d.rec.Value) > o.MaxValue)
		d.history |= factIf(wasSkippedByOperator, o.SkippedByHand[string(row.ID)])
		if o.BeforeStart[string(row.ID)] {
			d.historyCoverage = rulehistory.BeforeStart
		}
		if row.FromBinlog {
			r.poisonRows.rememberInsertPosition(row, &d.entry)
		}
		return nil
	}
	if q.From == FromAuto && q.ID == "" {
		r.store.unpaired = newSorter("")
	}

	var err error
	if q.From != FromBinlog {
		err = each(o.Table, r.rowAdder(ctx))
	}
	if traced := q.ID != "" && r.store.rowCount > 0; r.readsBinlog() && !traced {
		err = cmp.Or(err, each(o.Binlog, r.rowAdder(ctx)))
	}
	return err
}

func (o *Offline) addRecords(ctx context.Context, r *run) (err error) {
	for _, name := range r.DeadLetterTopics {
		t := &topic{name: name, holdsDeadLetters: true, Partitions: 1}
		r.topics.add(name, t)
		r.poisonRows.loadDeadLetterStates(ctx, t)
	}
	for n, t := range r.topics.list {
		t.partitions = make([]partition, t.Partitions)
		add := r.records.recordAdder(ctx, int32(n))
		for _, m := range o.Topics[t.name] {
			err = cmp.Or(err, add(m))
		}
	}
	return err
}

func (o *Offline) addInFlight(ctx context.Context, r *run) (err error) {
	var d expectedSet
	for _, row := range o.InFlight {
		r.poisonRows.rememberIDInFlight(row)
		err = cmp.Or(err, r.builder.buildExpected(ctx, row, &d))
		if !r.store.mayBeInFlight(row, &d.expectedRecord) {
			continue
		}
		d.kind, d.origin, d.id = kindInFlight, d.positionHash, nil
		err = cmp.Or(err, r.store.add(ctx, &d.entry))
	}
	return err
}

// bareRun returns a comparison that has read nothing, and has no servers.
func bareRun(q Request) *run { return (&Verifier{Rows: new(outboxread.Reader)}).newRun(q) }
