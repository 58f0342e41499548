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
func (h *History) Replayer(topic string) (*replay.Replayer, error) {
	if what, taken := setup.Routes(h.cfg).Reserved[topic]; taken {
		return nil, fmt.Errorf("topic %s holds the relay's %s; choose another --topic", topic, what)
	}
	rows := WithBinlog(h.rows, *h.own)
	if rows.Encoder != nil {
		rows.Encoder = replay.PastEncoder{Encoder: rows.Encoder, At: time.Now()}
	}
	return &replay.Replayer{
		Rows: rows, Cluster: h.cluster, Kafka: setup.KafkaOptions(h.cfg), Progress: h.progress,
		IDHeaders: IDHeaders(h.cfg),
		Polls: func(ctx context.Context) bool {
			c, err := setup.ReadCheckpoint(ctx, h.cfg)
			return err == nil && c.Polling
		},
		EarlierRules: (&earlierRules{source: h, today: rows}).of,
		MissingACLs: func(ctx context.Context, topics []string) problem.Steps {
			return setup.PublishingACLs(ctx, h.cfg, topics)
		},
	}, nil
}

// earlierRules reads the checkpoint's history when the first row needs it.
type earlierRules struct {
	source *History
	today  *outboxread.Reader

	loaded  bool
	history *rulehistory.History // nil if there is none, or it cannot be read
	readers []*outboxread.Reader // by period
}

// of implements replay.Replayer.EarlierRules.
func (e *earlierRules) of(ctx context.Context, row *outboxread.Row) *outboxread.Reader {
	if !e.loaded {
		e.load(ctx)
	}
	if e.history == nil {
		return nil
	}

	transaction, _ := gtid.Parse(string(row.Position)) // no position contains the zero value
	place := e.history.Table(router.TableName(e.today.TableOf(row))).Locate(&rulehistory.Row{
		FromBinlog: true, Transaction: transaction, Number: row.Number, WrittenMillis: row.Micros / 1000, Values: row,
	})
	if place.ExpectedPeriods == 0 || place.Coverage == rulehistory.RulesForgotten {
		return nil
	}
	return e.readers[bits.TrailingZeros64(uint64(place.ExpectedPeriods))]
}

func (e *earlierRules) load(ctx context.Context) {
	e.loaded = true
	cfg := e.source.cfg
	if c, err := setup.ReadCheckpoint(ctx, cfg); err == nil {
		e.history = rulehistory.Decode(c.RuleHistory)
	}
	if e.history == nil {
		return
	}

	// The present period gets no reader: it would hide a misspelled column in the command's own configuration.
	e.readers = make([]*outboxread.Reader, len(e.history.Periods))
	for i, period := range e.history.Periods[:len(e.readers)-1] {
		then := *cfg
		then.Tables = setup.RestoredRules(period.Rules)
		o := setup.Routes(cfg) // with the topics that are reserved today
		o.Rules, o.FoldCase = setup.Rules(&then), e.today.FoldCase || cfg.Source.IgnoreTableCase
		if rules, err := router.New(o); err == nil {
			e.readers[i] = e.today.WithRules(rules, setup.Encoder(&then))
			e.readers[i].Renames = e.history.Renames
		}
	}
}
