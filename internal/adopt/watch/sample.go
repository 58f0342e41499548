package watch

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/IBM/sarama"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
)

const (
	sampledRecords = 1000
	// Sampling ends once a choice explains records with enoughValues, or after enoughRows if there is any choice.
	enoughValues = 200
	enoughRows   = 50_000

	periodCohort = "period" // the sampled records whose rows should have been read
)

var errEnough = errors.New("enough was read")

// rowSampler shows rows to a chooser.
type rowSampler struct {
	*chooser
	*Options

	fromBinlog, fromTable int
	earlier               int // see restart
}

// rowsRead returns how many different rows were read, at least.
func (s *rowSampler) rowsRead() int { return max(s.fromBinlog, s.fromTable, s.earlier) }

// restart prepares for rows that may have been visited before.
func (s *rowSampler) restart() { s.earlier, s.fromBinlog, s.fromTable = s.rowsRead(), 0, 0 }

// visit returns errEnough once the choice is clear.
func (s *rowSampler) visit(row *outboxread.Row) error {
	s.Progress.Count()
	s.fromBinlog += count(row.FromBinlog)
	s.fromTable += count(!row.FromBinlog)
	s.addRow(s.sampleRow(row), s.Table.identify(row))
	n := s.fromBinlog + s.fromTable
	if s.full() {
		return errEnough
	}
	if isPowerOfTwo := n&(n-1) == 0; n < enoughValues || !isPowerOfTwo {
		return nil
	}
	if c, found := s.choose(); found && (c.values >= enoughValues || n >= enoughRows) {
		return errEnough
	}
	return nil
}

// chooseMatching samples records, and reads rows until it knows what both have in common.
func (w *Watcher) chooseMatching(ctx context.Context) (Matching, error) {
	c := newChooser(w.ID, w.Table.IDColumns)
	w.Progress.Begin("sampling records")
	err := w.topics.sample(ctx, func(m *sarama.ConsumerMessage, atEnd bool) {
		cohorts := []string{fmt.Sprint(m.Topic, " ", atEnd)}
		if w.inPeriod(m.Timestamp.UnixMicro()) {
			cohorts = append(cohorts, periodCohort)
		}
		if !w.changes.isLater(m) {
			c.addRecord(c.sampleRecord(m), cohorts...)
		}
	})
	if err != nil {
		return Matching{}, err
	}
	w.Progress.Begin("sampling rows")
	s := &rowSampler{chooser: c, Options: &w.Options}
	if err := w.rows.sample(ctx, s.visit); err != nil && !errors.Is(err, errEnough) {
		return Matching{}, err
	}
	chosen, found := c.choose()
	switch {
	case found:
		return chosen.Matching, nil
	case w.ID.Record != (Field{}) && len(c.records) > 0 && c.having[w.ID.Record] == 0:
		return Matching{}, fmt.Errorf("no sampled record has %s; correct --id", w.ID.Record)
	case w.ID.Record != (Field{}) && w.ID.Column != (Field{}):
		return Matching{ID: w.ID, ByContent: c.roleOf(w.ID, sampledValue{}) == asContent, given: true}, nil
	}
	return Matching{}, w.refusal(s)
}

// refusal explains why rows and records cannot be matched.
func (w *Watcher) refusal(s *rowSampler) error {
	const flags = "name it with --id and --id-column"
	deleted := ""
	if w.rows.withoutBinlog != "" {
		deleted = ". If the relay deletes the rows that it has sent, only the binlog has them, and " + w.rows.withoutBinlog
	}
	switch rows := s.rowsRead(); {
	case len(s.records) == 0:
		return errors.New("the topics have no records in which to find the event's id; check --topics, or " + flags)
	case rows == 0 && w.Table.Where != "":
		return fmt.Errorf("no row of %s in this period meets %s; correct --where, or choose an earlier --since%s",
			w.rows.table.Name, w.Table.Where, deleted)
	case rows == 0:
		return fmt.Errorf("table %s has no rows in this period; choose an earlier --since%s", w.rows.table.Name, deleted)
	default:
		return fmt.Errorf("the records have no usable id, and not the content of the rows. Of %s and %s: %s. "+
			"Check --topics and --since. If they have a field in common, %s; if not, have the relay send an id in a "+
			"header%s", quote.Count(rows, "row"), quote.Count(len(s.records), "sampled record"), s.tried(), flags, deleted)
	}
}

func (c *chooser) sampleRecord(m *sarama.ConsumerMessage) sampled {
	s := sampled{}
	for _, h := range slices.Backward(m.Headers[:min(len(m.Headers), maxFields)]) { // the first of a name counts
		s.add(headerPrefix+string(h.Key), h.Value)
	}
	s.add(partKey, m.Key)
	s.add(partValue, m.Value)
	if f := c.given.Record; f.Path != "" {
		s.set(f, recordField(m, f))
	}
	return s
}

func (c *chooser) sampleRow(row *outboxread.Row) sampled {
	s := sampled{}
	for i := range row.Cells {
		s.add(row.Table.Columns[i].Name, row.Document(i))
	}
	if f := c.given.Column; f.Path != "" {
		s.set(f, rowField(row, f))
	}
	return s
}
