package inspect

import (
	"context"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/repair/poisonread"
	"outbox-relay/internal/table/rulehistory"
)

// versionLockWait bounds how long a locked table keeps the relay from its halt.
const versionLockWait = 10 * time.Second

// CountPoisonRows counts the rows after the stored checkpoint at which the relay would halt.
func CountPoisonRows(ctx context.Context, cfg *config.Config) (*permit.Count, error) {
	halts := func(rule int) bool { return setup.PoisonOfRule(cfg, rule).Policy == config.PolicyHalt }
	return countWith(ctx, cfg, func(r poisonread.Reader, from *checkpoint.Checkpoint) (*permit.Count, error) {
		return r.CountPoisonRows(ctx, from, halts)
	})
}

// CountStalledRows counts the rows after the stored checkpoint that wait for a topic.
func CountStalledRows(ctx context.Context, cfg *config.Config, topic string) (*permit.Count, error) {
	return countWith(ctx, cfg, func(r poisonread.Reader, from *checkpoint.Checkpoint) (*permit.Count, error) {
		return r.CountStalledRows(ctx, from, topic)
	})
}

func countWith(
	ctx context.Context, cfg *config.Config,
	read func(poisonread.Reader, *checkpoint.Checkpoint) (*permit.Count, error),
) (*permit.Count, error) {
	c, err := setup.ReadCheckpoint(ctx, cfg)
	if err != nil {
		return nil, err
	}
	rows, err := OutboxReader(ctx, cfg)
	if err != nil {
		return nil, err
	}

	own := ReaderConfig(cfg)
	own.Source.Addresses = []string{rows.Login.Address}
	rows = WithBinlog(rows, *own)
	past := rulehistory.Decode(c.RuleHistory)
	rows.Renames = rulehistory.RenamesOf(past)

	// A limit that cannot be read makes no row too large.
	reader := poisonread.Reader{Rules: rows, Server: rows}
	if cluster, err := kafkaread.Connect(ctx, cfg.Kafka.Brokers, setup.KafkaConn(cfg)); err == nil {
		defer cluster.Close()
		reader.TopicLimit = func(ctx context.Context, name string) recordsize.Limit {
			topic, _ := cluster.Describe(ctx, name)
			return recordsize.LimitOf(topic.MaxMessage, int(cfg.Kafka.MaxRequestSize), cfg.Kafka.Compression)
		}
	}

	count, err := read(reader, c)
	if err != nil {
		return nil, err
	}
	count.ResumesPermit = past.HasPermitAfter(c.GTIDSet)
	if count.Through, err = rows.Executed(ctx); err != nil {
		return nil, err
	}
	return count, nil
}

// NewVersionReader returns the relay's reader of counted rows. It keeps no connection between two calls.
func NewVersionReader(cfg *config.Config) permit.VersionReader {
	return func(ctx context.Context, counted permit.Rows) ([]permit.TableVersion, error) {
		rows, err := OutboxReader(ctx, cfg)
		if err != nil {
			return nil, err
		}
		rows.LockWait = versionLockWait
		return poisonread.Reader{Rules: rows, Server: rows, IDHeaders: IDHeaders(cfg)}.ReadVersions(ctx, counted)
	}
}
