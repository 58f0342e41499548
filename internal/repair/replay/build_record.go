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

// This file builds the record that a replay publishes for one row. An old INSERT may not be publishable as it is: it
// may be a poison row, predate a column that the current rules use, or go to a topic that no longer exists. One such
// row should not end the whole replay. So the code tries the corrected row from the table if there is one, then the row
// as it was read with the current rules, and then the rules from the time of the INSERT.
//
// The Replayer (replay.go) reads the rows up to three times, and calls buildOriginalOrCorrected for each row each time:
//  1. Replayer.Plan counts the rows without publishing. This read collects the unpublishable INSERTs in s.corrected.
//  2. If there are any, Plan looks their rows up in the tables, and counts again. Only after that lookup can
//     s.corrected return a corrected row, and it then collects no more INSERTs.
//  3. Replayer.Run publishes the records. s.corrected is nil if Plan was not called first.
//
// s is the selector of the current read (selector.go). It has the request and the result, and caches the descriptions
// of topics. It also receives the results of buildOriginalOrCorrected, and counts the rows that are left out.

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

	if errors.As(err, new(*router.ColumnError)) || errors.As(err, new(*router.KindError)) {
		rec.Table, rec.Topic = router.TableName(r.Rows.TableOf(row)).String(), ""
		err = unroutableError{fmt.Errorf("as of the INSERT, %w", err), "columns"}
	}
	return routed, err
}

// buildOriginalOrCorrected is like buildRecord, but it also checks the record against its topic, and prefers the
// corrected row if Plan has found one for the INSERT. It collects the INSERTs that cannot be published in s.corrected,
// so that Plan can look for their corrected rows.
func (r *Replayer) buildOriginalOrCorrected(
	ctx context.Context, s *selector, row *outboxread.Row, rec *router.Record,
) (routed bool, _ error) {
	// corrected is nil unless Plan has found a corrected row for this INSERT. The call may read from the table.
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

	// There is no corrected row that can be published, so use the row as it was read.
	routed, err = r.buildRecord(ctx, s, row, rec)
	if routed {
		err = r.checkTopic(ctx, s, rec)
	}

	if row.FromBinlog && s.corrected != nil && isUnpublishable(err) {
		s.corrected.addPoisonRow(row)
	}

	// A record that seems too large is sent anyway, because only Kafka can tell for certain.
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
// does not exist and would not be created, and errTooLarge if the record exceeds the topic's size limit.
func (r *Replayer) checkTopic(ctx context.Context, s *selector, rec *router.Record) error {
	// s.Topic is set if the operator redirects all records to one topic. Below, zero partitions without an error mean that
	// the topic does not exist. An error with partitions means that only the topic's configuration could not be read.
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
