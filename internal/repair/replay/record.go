package replay

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// unroutableError is about a row that is no poison, but has no rules that fit it or no topic to go to.
type unroutableError struct {
	error

	reason string
}

// record is outboxread.Reader.Record, with the rules of its time for an INSERT that lacks a column of today's. If a
// table itself lacks one, today's rules are wrong, and that ends the replay.
func (r *Replayer) record(ctx context.Context, s *selector, row *outboxread.Row, rec *router.Record) (bool, error) {
	routed, err := r.Rows.Record(ctx, row, rec)
	if err == nil || !row.FromBinlog {
		return routed, err
	}

	if lacked, ok := errors.AsType[*router.ColumnError](err); ok {
		if earlier := r.EarlierRules(ctx, row); earlier != nil {
			s.result.warn(fmt.Sprintf("rows of %s from before column %q follow the rules of their time; "+
				"--from table applies today's", lacked.Table, lacked.Column))
			routed, err = earlier.Record(ctx, row, rec)
			rec.Rule = router.NoRule // the publisher would take it for an index of today's rules
		}
	}

	if errors.As(err, new(*router.ColumnError)) || errors.As(err, new(*router.KindError)) {
		rec.Table, rec.Topic = router.TableName(r.Rows.TableOf(row)).String(), ""
		err = unroutableError{fmt.Errorf("as of the INSERT, %w", err), "columns"}
	}
	return routed, err
}

// checkTopic returns an unroutableError if a topic is absent and would not be created. known has the earlier results.
func (r *Replayer) checkTopic(ctx context.Context, name string, known map[string]error) error {
	if err, asked := known[name]; asked || r.createsTopics() {
		return err
	}
	partitions, err := r.Cluster.Partitions(ctx, name)
	switch {
	case kafkaread.Denied(err):
		err = nil // Plan names all ACLs at once
	case err == nil && partitions == 0:
		err = unroutableError{errNoTopic(name), "no_topic"}
	}
	known[name] = err
	return err
}

func (r *Replayer) createsTopics() bool {
	return r.Kafka.CreateTopics.Enabled || r.Kafka.CreateTopics.ByBroker
}

func errNoTopic(name string) error {
	return fmt.Errorf("topic %s does not exist; create it, or set kafka.create_topics.enabled", name)
}

// PastEncoder encodes rows that existed at a time. A record from a table has the current time, so the Encoder would
// otherwise pause and look for a newer schema at each row that does not fit.
type PastEncoder struct {
	Encoder relay.Encoder
	At      time.Time
}

// Encode implements relay.Encoder.
func (e PastEncoder) Encode(ctx context.Context, rec *router.Record) error {
	own := rec.TimestampMillis
	rec.TimestampMillis = min(own, e.At.UnixMilli())
	err := e.Encoder.Encode(ctx, rec)
	rec.TimestampMillis = own
	return err
}
