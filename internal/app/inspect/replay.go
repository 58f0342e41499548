package inspect

import (
	"context"
	"fmt"
	"math/bits"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/repair/replay"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Replayer returns the replayer. topic is the operator's destination, or empty.
func (in *Inspector) Replayer(topic string) (*replay.Replayer, error) {
	if what, taken := setup.Routes(in.cfg).Reserved[topic]; taken {
		return nil, fmt.Errorf("topic %s holds the relay's %s; choose another --topic", topic, what)
	}
	rows := WithBinlog(in.rows, *in.readerConfig)
	if rows.Encoder != nil {
		rows.Encoder = replay.AsOfEncoder{Encoder: rows.Encoder, At: time.Now()}
	}
	return &replay.Replayer{
		Rows: rows, Cluster: in.cluster, Kafka: setup.KafkaOptions(in.cfg), Progress: in.progress,
		IDHeaders: IDHeaders(in.cfg),
		Polls: func(ctx context.Context) bool {
			c, err := setup.ReadCheckpoint(ctx, in.cfg)
			return err == nil && c.Polling
		},
		EarlierRules: (&rulePeriodReaders{inspector: in, today: rows}).readerFor,
		MissingACLs: func(ctx context.Context, topics []string) problem.Steps {
			return setup.PublishingACLs(ctx, in.cfg, topics)
		},
	}, nil
}

// rulePeriodReaders reads the checkpoint's history when the first row needs it.
type rulePeriodReaders struct {
	inspector *Inspector
	today     *outboxread.Reader

	loaded  bool
	history *rulehistory.History // nil if there is none, or it cannot be read
	readers []*outboxread.Reader // by period
}

// readerFor implements replay.Replayer.EarlierRules.
func (r *rulePeriodReaders) readerFor(ctx context.Context, row *outboxread.Row) *outboxread.Reader {
	if !r.loaded {
		r.load(ctx)
	}
	if r.history == nil {
		return nil
	}

	transaction, _ := gtid.Parse(string(row.Position)) // no position contains the zero value
	location := r.history.Table(router.TableName(r.today.TableOf(row))).Locate(&rulehistory.Row{
		FromBinlog: true, Transaction: transaction, Number: row.Number, WrittenMillis: row.Micros / 1000, Values: row,
	})
	if location.ExpectedPeriods == 0 || location.Coverage == rulehistory.RulesForgotten {
		return nil
	}
	return r.readers[bits.TrailingZeros64(uint64(location.ExpectedPeriods))]
}

func (r *rulePeriodReaders) load(ctx context.Context) {
	r.loaded = true
	cfg := r.inspector.cfg
	if c, err := setup.ReadCheckpoint(ctx, cfg); err == nil {
		r.history = rulehistory.Decode(c.RuleHistory)
	}
	if r.history == nil {
		return
	}

	// The present period gets no reader: it would hide a misspelled column in the command's own configuration.
	r.readers = make([]*outboxread.Reader, len(r.history.Periods))
	for i, period := range r.history.Periods[:len(r.readers)-1] {
		then := *cfg
		then.Tables = setup.RestoredRules(period.Rules)
		o := setup.Routes(cfg) // with the topics that are reserved today
		o.Rules, o.FoldCase = setup.Rules(&then), r.today.FoldCase || cfg.Source.IgnoreTableCase
		if rules, err := router.New(o); err == nil {
			r.readers[i] = r.today.WithRules(rules, setup.Encoder(&then))
			r.readers[i].Renames = r.history.Renames
		}
	}
}
