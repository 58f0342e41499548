package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// This file searches the rules' topics for records that a trace cannot build, because their rows are gone.

// recordsWithID returns the records that have s.ID in a header.
func (v *Verifier) recordsWithID(ctx context.Context, s outboxread.Selection) (found []TracedRecord, err error) {
	headers := v.IDHeaders
	if s.IDColumn != "" {
		headers = []string{s.IDColumn}
	}
	hasID := func(h *sarama.RecordHeader) bool {
		return string(h.Value) == s.ID && slices.Contains(headers, string(h.Key))
	}

	err = v.searchTopics(ctx, s.Since, "--since narrows that", func(m *sarama.ConsumerMessage) {
		if len(found) < maxTraced && slices.ContainsFunc(m.Headers, hasID) {
			found = append(found, TracedRecord{Location: Location{m.Topic, m.Partition, m.Offset}})
		}
	})
	return found, err
}

// addCorrections finds the poison rows that were corrected, published by a command, and then deleted. The comparison
// knows only their INSERTs, which have other content and perhaps another topic.
func (v *Verifier) addCorrections(ctx context.Context, trace *Trace) {
	rows := mayBeCorrected(trace.Rows)
	if len(rows) == 0 || v.OtherSources != nil { // another source may have the same table and id
		return
	}
	oldest := slices.MinFunc(rows, func(a, b *TracedRow) int { return a.Time.Compare(b.Time) })
	since := oldest.Time.Add(-lookBack)

	var rec router.Record
	err := v.searchTopics(ctx, since, "one may be a corrected row's", func(m *sarama.ConsumerMessage) {
		fillRecord(&rec, m)
		if !isReplayed(&rec) {
			return
		}
		for _, row := range rows {
			if isCorrectionOf(&row.Finding, &rec, v.IDHeaders) {
				row.Status, row.Record = Delivered, &Location{m.Topic, m.Partition, m.Offset}
				row.Detail = "a command has published it after a correction; the values above are those of its INSERT"
			}
		}
	})
	if err != nil {
		trace.Notes = append(trace.Notes, fmt.Sprintf("cannot look for the record of a corrected row: %v", err))
	}
}

// mayBeCorrected returns the deleted rows that the relay has left out, unless their ids were used again.
func mayBeCorrected(traced []TracedRow) (rows []*TracedRow) {
	uses := map[[2]string]int{}
	for _, row := range traced {
		uses[[2]string{row.Table, row.ID}]++
	}

	for i, row := range traced {
		leftOut := row.Status == DeadLettered || row.Status == Skipped
		if leftOut && row.From == FromBinlog && uses[[2]string{row.Table, row.ID}] == 1 {
			rows = append(rows, &traced[i])
		}
	}
	return rows
}

// isCorrectionOf reports whether a replayed record was read from a row's table, and has the row's id.
func isCorrectionOf(row *Finding, rec *router.Record, idHeaders []string) bool {
	key, ofTable := strings.CutPrefix(string(keyIn(transactionOf(rec))), row.Table+":")
	hasID := func(h router.Header) bool { return string(h.Value) == row.ID && slices.Contains(idHeaders, h.Key) }

	return ofTable && (key == row.ID || slices.ContainsFunc(rec.Headers, hasID))
}

// searchTopics visits the records from a time on. hint ends the announcement of a long read.
func (v *Verifier) searchTopics(
	ctx context.Context, since time.Time, hint string, visit func(*sarama.ConsumerMessage),
) error {
	topics, err := v.Cluster.Topics()
	if err != nil {
		return err
	}

	uses := v.Rows.Router.Topics()
	for _, name := range slices.Sorted(slices.Values(topics)) {
		if strings.HasPrefix(name, "__") ||
			!slices.ContainsFunc(uses, func(u router.TopicUse) bool { return u.Matches(name) }) {
			continue
		}
		v.Progress.Begin("searching topic " + name)
		partitions, err := v.Cluster.Partitions(ctx, name)
		if err != nil {
			return err
		}
		parts, err := v.offsetsSince(ctx, map[string]int32{name: partitions}, since.UnixMilli())(name)
		if err != nil {
			return err
		}

		var offsets int64
		for _, p := range parts {
			offsets += p.end - p.from
		}
		if offsets >= announcedOffsets {
			v.Progress.Announce("searching topic %s, about %d records; %s", name, offsets, hint)
		}

		for n := range partitions {
			p := parts[n]
			err = v.Cluster.Read(ctx, name, n, p.from, p.end, func(m *sarama.ConsumerMessage) error {
				v.Progress.Count()
				visit(m)
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
