package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/router"
)

// Before a migration from Debezium, "verify --debezium" checks that the relay would publish the same records as
// Debezium does, so that consumers see no change. It builds the relay's record for each INSERT in the binlog, and
// compares it with Debezium's record in Kafka. This file sets up that comparison, and describes each difference
// together with the setting that probably causes it. No relay has run yet, so there is no checkpoint, no dead letter
// and no row in flight.

const detailNotFromDebezium = "Debezium has published no record with the row's id to this topic; " +
	"compare the topic and header_converter, and if Debezium is lagging, use an earlier --until"

// verifyDebezium compares the INSERTs in the binlog with Debezium's records. It does not read the tables, because
// Debezium has published the rows as they were inserted.
func (v *Verifier) verifyDebezium(ctx context.Context, q Request) (*Report, error) {
	if v.Rows.Binlog == nil {
		return nil, errors.New("--debezium reads the binlog, which poll mode does not; set source.mode to binlog")
	}

	own := *v
	own.Checkpoint = func(context.Context) (*checkpoint.Checkpoint, error) { return nil, checkpoint.ErrNotFound }
	own.DeadLetterTopics = nil
	// With SharedIDs, the key is part of a record's identity, and a record with a different key would not be found.
	own.SharedIDs = false
	q.From = FromBinlog

	r := own.newRun(q)
	// Consumers can see Debezium's __debezium.context headers, so this comparison includes them, unlike other comparisons.
	r.builder.hasher.includesContextHeaders = true
	report, err := r.compare(ctx)

	// A run that has compared nothing must not look like a success.
	if err == nil && report.Counts[Delivered]+report.Counts[Different]+report.Counts[Missing] == 0 {
		report.Incomplete = true
		report.Notes = append(report.Notes, "no row was compared with a record; select a range in which Debezium has "+
			"published rows that Kafka still has")
	}
	return report, err
}

// hasRelayHeader reports whether a record has a header that only the relay and its commands write.
func hasRelayHeader(rec *router.Record) bool {
	return slices.ContainsFunc(rec.Headers, func(h router.Header) bool {
		return h.Key == router.PositionHeader || h.Key == republish.Header
	})
}

// formatKeyAndHeaders returns a record's key, a newline, and the names of its headers, each shortened for display. An
// entry otherwise has only hashes, so this text is kept in entry.detail for debeziumDifference.
func formatKeyAndHeaders(rec *router.Record) string {
	key := "null"
	if rec.Key != nil {
		key = fmt.Sprintf("%.80q", rec.Key)
	}

	var names []string
	for _, h := range rec.Headers {
		if h.Key != router.PositionHeader {
			names = append(names, h.Key)
		}
	}

	return fmt.Sprintf("%s\n%.400s", key, strings.Join(names, ", "))
}

// debeziumDifference describes how the relay's record for a row differs from Debezium's record with the same id. The
// detail of both entries comes from formatKeyAndHeaders, except that a poison row's detail says why it is poison.
func debeziumDifference(row, record *entry) string {
	if row.routing.has(isPoison) {
		return row.detail
	}

	ownKey, ownHeaders, _ := strings.Cut(row.detail, "\n")
	key, headers, _ := strings.Cut(record.detail, "\n")

	switch {
	case row.key != record.key:
		return fmt.Sprintf("the key differs: Debezium's is %s and the relay's would be %s; compare key_converter",
			key, ownKey)
	case row.value != record.value:
		return "the value differs; compare value_converter and expand_json"
	case headers != ownHeaders:
		return fmt.Sprintf("the headers differ: Debezium's are [%s] and the relay's would be [%s]", headers, ownHeaders)
	}
	return "the value of a header differs; compare header_converter, additional and topic_prefix"
}

// partitionDifference describes the difference if the relay would send a row to another partition than Debezium did,
// and otherwise returns "". g has the records that equal the row, of which the first and the last are checked.
func partitionDifference(row *entry, g *matchPool) string {
	if row.partition == router.AnyPartition || row.partition == g.first.at.partition ||
		row.partition == g.last.at.partition {
		return ""
	}
	return fmt.Sprintf("the partition differs: the relay would use %d; compare kafka.partitioner, and leave out rows "+
		"from before the topic got more partitions", row.partition)
}
