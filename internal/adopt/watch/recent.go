package watch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
)

const (
	// RecentRows is how many rows Recent.Pair looks for.
	RecentRows = 100

	recentBytes   = 32 << 20 // of all recent records
	recentOffsets = 10_000   // that are searched at the end of a partition
	newestCohort  = "newest"
)

// Recent has the last records that another sender has written to some topics.
type Recent struct {
	Records    []*sarama.ConsumerMessage // the newest first
	Partitions map[string]int32          // how many each topic has
	Skipped    int                       // the records that were not the other sender's
	// CompleteSince is the time from which Records has every record. It is zero if they are all that the topics have.
	CompleteSince time.Time

	cluster *kafkaread.Cluster
	ends    map[string][]int64 // by topic, when it was read
}

// ReadRecent reads the end of each partition of the topics that match some patterns.
func ReadRecent(
	ctx context.Context, cluster *kafkaread.Cluster, patterns []string, skip func(*sarama.ConsumerMessage) bool,
) (*Recent, error) {
	t := &topics{cluster: cluster, patterns: patterns}
	if err := t.discover(ctx); err != nil {
		return nil, err
	}
	r := &Recent{Partitions: map[string]int32{}, cluster: cluster, ends: map[string][]int64{}}
	for _, own := range t.list {
		r.Partitions[own.name] = int32(len(own.partitions))
	}
	endsOf := cluster.OffsetsOfAll(ctx, r.Partitions, sarama.OffsetNewest)
	for _, p := range t.partitions {
		ends, err := endsOf(p.topic.name)
		if err == nil {
			r.ends[p.topic.name] = ends
			err = r.readEnd(ctx, t, p, ends[p.number], skip)
		}
		if err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(r.Records, func(a, b *sarama.ConsumerMessage) int { return b.Timestamp.Compare(a.Timestamp) })
	return r, nil
}

// readEnd adds a partition's share of the records. It goes back in growing steps, past those that it skips.
func (r *Recent) readEnd(
	ctx context.Context, t *topics, p *partition, end int64, skip func(*sarama.ConsumerMessage) bool,
) error {
	wanted, room := max(sampledRecords/len(t.partitions), 2), recentBytes/len(t.partitions)
	oldest, before, dropped := max(end-recentOffsets, 0), len(r.Records), false
	for step := int64(wanted); end > oldest && wanted > 0 && room > 0; step *= 2 {
		from := max(end-step, oldest)
		var read []*sarama.ConsumerMessage
		size := 0
		err := t.cluster.Scan(p.topic.name, p.number, from).ReadTo(ctx, end, func(m *sarama.ConsumerMessage) error {
			if skip(m) {
				r.Skipped++
				return nil
			}
			read, size = append(read, cloneRecord(m)), size+len(m.Value)
			for len(read) > wanted || len(read) > 1 && size-len(read[0].Value) >= room {
				size -= len(read[0].Value)
				read[0], read, dropped = nil, read[1:], true
			}
			return nil
		})
		if err != nil {
			return err
		}
		slices.Reverse(read)
		r.Records = append(r.Records, read...)
		end, wanted, room = from, wanted-len(read), room-size
	}
	if hasOlder := dropped || end > 0 && (wanted == 0 || room <= 0); hasOlder && len(r.Records) > before {
		if at := r.Records[len(r.Records)-1].Timestamp; at.After(r.CompleteSince) {
			r.CompleteSince = at
		}
	}
	return nil
}

// cloneRecord lets go of the response that a record is part of.
func cloneRecord(m *sarama.ConsumerMessage) *sarama.ConsumerMessage {
	own := *m
	own.Key, own.Value, own.Headers = bytes.Clone(m.Key), bytes.Clone(m.Value), nil
	for _, h := range m.Headers {
		own.Headers = append(own.Headers, &sarama.RecordHeader{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)})
	}
	return &own
}

// UnpairedError means that no record could be traced to a row of a table.
type UnpairedError struct {
	Rows   int // that were read
	Reason string
	Denied bool // the account may not read the binlog
}

func (e *UnpairedError) Error() string { return e.Reason }

// PairVisitor receives a row with the indexes in Recent.Records of the records that may be its own. It gets none for a
// row that has no recent record, and may get a row twice.
type PairVisitor func(row *outboxread.Row, records []int) error

// rowReader visits some rows.
type rowReader func(context.Context, func(*outboxread.Row) error) error

// Pair finds the rows of a table that the records were made from, as a Watcher matches them. Of o it uses Table, Rows
// and Progress. It needs at least one record.
func (r *Recent) Pair(ctx context.Context, o Options, table *outboxread.Table, visit PairVisitor) error {
	c, later := newChooser(Pair{}, o.Table.IDColumns), changes{columns: o.Table.Columns}
	var events []int
	for i, m := range slices.Backward(r.Records) {
		if later.isLater(m) {
			continue
		}
		events = append(events, i)
		if i < RecentRows {
			c.addRecord(c.sampleRecord(m), m.Topic, newestCohort)
		} else {
			c.addRecord(c.sampleRecord(m), m.Topic)
		}
	}
	source := &rowSource{Options: &o, table: table}
	defer source.close()
	sampler := &rowSampler{chooser: c, Options: &o}
	var chosen choice
	var useful []rowReader
	o.Progress.Begin("finding the rows of " + table.Name.String())
	for _, read := range r.readers(source) {
		sampler.restart()
		if err := read(ctx, sampler.visit); err != nil && !errors.Is(err, errEnough) {
			return err
		}
		useful = append(useful, read)
		chosen, _ = c.choose()
		if chosen.records >= RecentRows || nearlyAll(chosen.records, len(events)) {
			break
		}
	}
	if chosen.records == 0 {
		return unpaired(sampler, source)
	}
	return r.visitPairs(ctx, &chosen.Matching, events, useful, visit)
}

// readers returns the ways to find the rows of recent records, the cheapest first.
func (r *Recent) readers(s *rowSource) (all []rowReader) {
	table := func(bounds []string, since time.Time) rowReader {
		return func(ctx context.Context, visit func(*outboxread.Row) error) error {
			selection := outboxread.Selection{Where: s.Table.Where}
			if s.Table.TimeColumn != "" && !since.IsZero() {
				selection.Since, selection.TimeColumn = since, s.Table.TimeColumn
			}
			_, err := s.Rows.ReadTable(ctx, s.table, selection, outboxread.Scan{ConnCache: &s.session, Bounds: bounds}, visit)
			return err
		}
	}
	if s.Table.Serial != "" {
		all = append(all, table(s.above(s.Table.Newest), time.Time{}))
	}
	all = append(all, r.binlogReader(s, time.Minute), r.binlogReader(s, earlyRecords))
	if len(s.Table.Key) > 0 && (s.Table.Serial == "" || s.Table.Newest > 0) {
		all = append(all, table(nil, r.Since().Add(-earlierRecords)))
	}
	return all
}

// Since returns the time of the oldest of the newest RecentRows records. It needs at least one.
func (r *Recent) Since() time.Time { return r.Records[min(len(r.Records), RecentRows)-1].Timestamp }

// binlogReader reads the INSERTs from a delay before Since on.
func (r *Recent) binlogReader(s *rowSource, delay time.Duration) rowReader {
	return func(ctx context.Context, visit func(*outboxread.Row) error) error {
		s.Since = r.Since().Add(-delay)
		if err := s.findStart(ctx); err != nil {
			return err
		}
		return s.sampleBinlog(ctx, visit)
	}
}

func (r *Recent) visitPairs(
	ctx context.Context, m *Matching, events []int, readers []rowReader, visit PairVisitor,
) error {
	const enoughPairs = 10 * sampledRecords
	byHash, byFingerprint := map[uint64][]int{}, map[fingerprint][]int{}
	for _, i := range events {
		for _, f := range m.ofRecord(r.Records[i]) {
			if !f.blank || m.matchesBlank() {
				byHash[f.hash] = append(byHash[f.hash], i)
				byFingerprint[f] = append(byFingerprint[f], i)
			}
		}
	}
	for _, read := range readers {
		pairs := 0
		err := read(ctx, func(row *outboxread.Row) error {
			f := m.ofRow(row)
			records := byHash[f.hash]
			if m.short && f.content != 0 { // another table may have the same ids
				records = byFingerprint[f]
			}
			if f.blank && row.Limit > 0 { // its payload was too large to keep
				records = nil
			}
			if pairs += count(len(records) > 0); pairs > enoughPairs {
				return errEnough
			}
			return visit(row, records)
		})
		if err != nil && !errors.Is(err, errEnough) {
			return err
		}
	}
	return nil
}

func unpaired(s *rowSampler, source *rowSource) error {
	e := &UnpairedError{Rows: s.rowsRead(), Reason: "it has no recent rows", Denied: source.denied}
	if e.Rows > 0 {
		e.Reason = fmt.Sprintf("none of %s could be traced to one of its %s: %s",
			quote.Count(len(s.records), "recent record"), quote.Count(e.Rows, "row"), s.tried())
	}
	if source.withoutBinlog != "" {
		e.Reason += "; deleted rows were not read, because " + source.withoutBinlog
	}
	return e
}
