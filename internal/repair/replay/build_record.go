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
	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

// This file builds the record that a replay publishes for one row. The row is either an INSERT from the binlog
// (row.FromBinlog) or a row that was read from its table. An old INSERT may not be publishable as it is, and one such
// row should not end the whole replay. So the code tries three versions of an INSERT, in this order:
//  1. The corrected row, which is the row as the operator has since updated it in its table.
//  2. The INSERT under the current rules.
//  3. The INSERT under the rules of its time, if it predates a column that the current rules use.

// unroutableError is the error of a row that is not a poison row, but whose columns do not fit the rules or whose topic
// does not exist.
type unroutableError struct {
	error

	reason string // "columns" or "no_topic"
}

// buildRecord fills rec with the record of a row, and returns false if the rules ignore the row or there is an error.
//
// If an INSERT from the binlog is missing a column that the current rules use, buildRecord applies the rules from the
// time of the INSERT. If the columns still do not fit, it returns an unroutableError. For a row that was read from a
// table, a missing column means that the current rules are wrong, so the error is returned unchanged and ends the
// replay.
func (r *Replayer) buildRecord(
	ctx context.Context, s *selector, row *outboxread.Row, rec *router.Record,
) (bool, error) {
	// Record routes the row, and encodes the record with its schema. For a poison row, rec still has the table, and the
	// topic if that is valid. A *router.ColumnError means that a rule needs a column which the row does not have. A
	// *router.KindError means that a column's type does not suit its rule.
	routed, err := r.Rows.Record(ctx, row, rec)
	if err == nil || !row.FromBinlog {
		return routed, err
	}

	if missing, ok := errors.AsType[*router.ColumnError](err); ok {
		if earlier := r.EarlierRules(ctx, row); earlier != nil {
			s.result.warn(fmt.Sprintf("rows of %s that were written before column %q existed use the rules of that time; "+
				"--from table applies the current rules", missing.Table, missing.Column))
			routed, err = earlier.Record(ctx, row, rec)
			rec.Rule = router.NoRule // the publisher would mistake an index of the earlier rules for one of the current rules
		}
	}

	// rec is not reliable after these errors, so set the two fields that selectRow needs.
	if errors.As(err, new(*router.ColumnError)) || errors.As(err, new(*router.KindError)) {
		rec.Table, rec.Topic = router.TableName(r.Rows.TableOf(row)).String(), ""
		err = unroutableError{fmt.Errorf("as of the INSERT, %w", err), "columns"}
	}
	return routed, err
}

// buildOriginalOrCorrected is like buildRecord, but it also checks the record against its topic, and prefers the
// corrected row if Plan has found one for the INSERT. It collects the INSERTs that cannot be published in s.corrected,
// so that Plan can look for their corrected rows. If checkTopic fails, routed is true despite the error.
func (r *Replayer) buildOriginalOrCorrected(
	ctx context.Context, s *selector, row *outboxread.Row, rec *router.Record,
) (routed bool, _ error) {
	// corrected is nil unless Plan has found a corrected row for this INSERT, and that row has not changed since. The
	// record is routed but not yet encoded. The call may read from the table, and accepts a nil s.corrected.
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

	// There is no corrected row that can be published, so use the row as it was read. The error of an unpublishable
	// corrected row is dropped in favor of this result.
	routed, err = r.buildRecord(ctx, s, row, rec)
	if routed {
		err = r.checkTopic(ctx, s, rec)
	}

	// Only an INSERT can have a corrected row.
	if row.FromBinlog && s.corrected != nil && isUnpublishable(err) {
		s.corrected.addUnpublishable(row)
	}

	// A record that seems too large is sent anyway, because only Kafka can tell for certain. So errTooLarge never leaves
	// this function. It serves only to prefer a corrected row that fits.
	if errors.Is(err, errTooLarge) {
		err = nil
	}
	return routed, err
}

var errTooLarge = errors.New("the record is too large for its topic")

// isUnpublishable reports whether an error affects only one row, so that the replay can continue.
func isUnpublishable(err error) bool {
	return errors.Is(err, errTooLarge) || errors.As(err, new(*router.Poison)) || errors.As(err, new(unroutableError))
}

// checkTopic checks a record against the topic to which it would be sent. It returns an unroutableError if the topic
// does not exist and would not be created, unless the replay requires that topic. It returns errTooLarge if the record
// exceeds the topic's size limit. Any other error means that Kafka could not describe the topic.
func (r *Replayer) checkTopic(ctx context.Context, s *selector, rec *router.Record) error {
	// Describe returns zero partitions without an error if the topic does not exist. An error with partitions means that
	// only the topic's configuration could not be read, which does not stop the replay.
	name := cmp.Or(s.Topic, rec.Topic)
	t, cached := s.topics[name]
	if !cached {
		var err error
		t, err = r.Cluster.Describe(ctx, name)
		switch {
		case kafkaread.Denied(err):
			t.Partitions = 1 // assume that the topic exists; Plan later reports all missing ACLs together
		case err != nil && t.Partitions == 0:
			return err
		}
		s.topics[name] = t
	}

	// A missing topic normally affects only its own rows. But the topic is required if the operator has named it, or if
	// the caller uses OnPublish and will treat all the rows as published. Plan fails later if a required topic is missing.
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

// AsOfEncoder wraps the schema Encoder for rows that already existed at the time At. When a record does not fit its
// schema and has a recent timestamp, the Encoder pauses and looks for a newer schema. A record that is built from a
// table has the current time, so that pause would occur for every row that does not fit. AsOfEncoder avoids the pauses
// by limiting the timestamp to At while the record is encoded.
type AsOfEncoder struct {
	Encoder sink.Encoder
	At      time.Time
}

// Encode implements sink.Encoder.
func (e AsOfEncoder) Encode(ctx context.Context, rec *router.Record) error {
	original := rec.TimestampMillis
	rec.TimestampMillis = min(original, e.At.UnixMilli())
	err := e.Encoder.Encode(ctx, rec)
	rec.TimestampMillis = original
	return err
}
