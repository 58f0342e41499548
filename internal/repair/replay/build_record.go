package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// unroutableError is about a row that is no poison, but has no rules that fit it or no topic to go to.
type unroutableError struct {
	error

	reason string
}

// buildRecord is outboxread.Reader.Record, with the rules of its time for an INSERT that lacks a column of today's. If a
// table itself lacks one, today's rules are wrong, and that ends the replay.
func (r *Replayer) buildRecord(ctx context.Context, s *selector, row *outboxread.Row, rec *router.Record) (bool, error) {
	routed, err := r.Rows.Record(ctx, row, rec)
	if err == nil || !row.FromBinlog {
		return routed, err
	}

	if missing, ok := errors.AsType[*router.ColumnError](err); ok {
		if earlier := r.EarlierRules(ctx, row); earlier != nil {
			s.result.warn(fmt.Sprintf("rows of %s that were written before column %q existed use the rules of that time; "+
				"--from table applies the current rules", missing.Table, missing.Column))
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

// buildOriginalOrCorrected is record, with the table's row in the place of an INSERT that cannot be published.
func (r *Replayer) buildOriginalOrCorrected(
	ctx context.Context, s *selector, row *outboxread.Row, rec *router.Record,
) (routed bool, _ error) {
	corrected, err := s.corrected.correctedRecord(ctx, row)
	if corrected != nil {
		if err = r.Rows.Encode(ctx, corrected); err == nil {
			err = r.checkTopic(ctx, s, corrected)
		}
		if err == nil {
			*rec = *corrected
			s.result.warn("corrected rows are sent with their current values from the table, " +
				"because their original INSERTs cannot be published")
			return true, nil
		}
	}
	if err != nil && !isUnpublishable(err) {
		return false, err
	}

	routed, err = r.buildRecord(ctx, s, row, rec)
	if routed {
		err = r.checkTopic(ctx, s, rec)
	}
	if row.FromBinlog && s.corrected != nil && isUnpublishable(err) {
		s.corrected.addPoisonRow(row)
	}
	if errors.Is(err, errTooLarge) { // Kafka has the last word
		err = nil
	}
	return routed, err
}

var errTooLarge = errors.New("the record is too large for its topic")

// isUnpublishable reports whether an error is about one row alone.
func isUnpublishable(err error) bool {
	return errors.Is(err, errTooLarge) || errors.As(err, new(*router.Poison)) || errors.As(err, new(unroutableError))
}

// checkTopic returns errTooLarge, or an unroutableError if a record's topic is absent and would not be created.
func (r *Replayer) checkTopic(ctx context.Context, s *selector, rec *router.Record) error {
	name := cmp.Or(s.Topic, rec.Topic)
	t, cached := s.topics[name]
	if !cached {
		var err error
		t, err = r.Cluster.Describe(ctx, name)
		switch {
		case kafkaread.Denied(err):
			t.Partitions = 1 // Plan names all ACLs at once
		case err != nil && t.Partitions == 0:
			return err
		}
		s.topics[name] = t
	}

	// Plan fails without the topic that the operator has named, and without any for rows that will then be marked.
	required := name == cmp.Or(s.Topic, s.OnlyTopic) || r.OnPublish != nil
	if t.Partitions == 0 && !required && !r.createsTopics() {
		return unroutableError{errNoTopic(name), "no_topic"}
	}
	if r.meter.Exceeds(rec, recordsize.LimitOf(t.MaxMessage, r.Kafka.MaxRequestSize, r.Kafka.Compression)) {
		return errTooLarge
	}
	return nil
}

func (r *Replayer) createsTopics() bool {
	return r.Kafka.CreateTopics.Enabled || r.Kafka.CreateTopics.ByBroker
}

func errNoTopic(name string) error {
	return fmt.Errorf("topic %s does not exist; create it, or set kafka.create_topics.enabled", name)
}

// AsOfEncoder encodes rows that existed at a time. A record from a table has the current time, so the Encoder would
// otherwise pause and look for a newer schema at each row that does not fit.
type AsOfEncoder struct {
	Encoder relay.Encoder
	At      time.Time
}

// Encode implements relay.Encoder.
func (e AsOfEncoder) Encode(ctx context.Context, rec *router.Record) error {
	original := rec.TimestampMillis
	rec.TimestampMillis = min(original, e.At.UnixMilli())
	err := e.Encoder.Encode(ctx, rec)
	rec.TimestampMillis = original
	return err
}
