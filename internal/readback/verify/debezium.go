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

// This file has what differs when the records are Debezium's. No relay has run, so no row is in flight.

const detailNotFromDebezium = "Debezium has published no record with the row's id to this topic; " +
	"compare the topic and header_converter, and if Debezium is lagging, use an earlier --until"

// verifyDebezium compares the INSERTs in the binlog, which are what Debezium has read, with its records.
func (v *Verifier) verifyDebezium(ctx context.Context, q Request) (*Report, error) {
	if v.Rows.Binlog == nil {
		return nil, errors.New("--debezium reads the binlog, which poll mode does not; set source.mode to binlog")
	}
	own := *v
	own.Checkpoint = func(context.Context) (*checkpoint.Checkpoint, error) { return nil, checkpoint.ErrNotFound }
	own.DeadLetterTopics = nil
	own.SharedIDs = false // or a record with another key would not be found by its id
	q.From = FromBinlog
	r := own.newRun(q)
	r.builder.hasher.includesContextHeaders = true
	report, err := r.compare(ctx)
	if err == nil && report.Counts[Delivered]+report.Counts[Different]+report.Counts[Missing] == 0 {
		report.Incomplete = true
		report.Notes = append(report.Notes, "no row was compared with a record; select a range in which Debezium has "+
			"published rows that Kafka still has")
	}
	return report, err
}

// hasRelayHeader reports whether a record shows that a relay has published it.
func hasRelayHeader(rec *router.Record) bool {
	return slices.ContainsFunc(rec.Headers, func(h router.Header) bool {
		return h.Key == router.PositionHeader || h.Key == republish.Header
	})
}

// formatKeyAndHeaders returns the key of a record, a newline, and the names of its headers.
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

// debeziumDifference says how a row differs from the record with its id. Their details are outlines.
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

// partitionDifference says how the partition of a row differs from those of its equal records, or returns "".
func partitionDifference(row *entry, g *matchPool) string {
	if row.partition == router.AnyPartition || row.partition == g.first.at.partition ||
		row.partition == g.last.at.partition {
		return ""
	}
	return fmt.Sprintf("the partition differs: the relay would use %d; compare kafka.partitioner, and leave out rows "+
		"from before the topic got more partitions", row.partition)
}
