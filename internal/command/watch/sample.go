package watch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/command/outboxread"
	"outbox-relay/internal/support/quote"
)

const (
	sampledRecords = 1000
	sampledRows    = 200 // that match a sampled record
)

var errEnough = errors.New("enough was read")

// chooseMatching samples records, and reads rows until it knows where both have the event's id.
func (w *Watcher) chooseMatching(ctx context.Context) (Matching, error) {
	c := newChooser(w.ID, w.Table.IDColumns)
	w.Progress.Begin("sampling records")
	if err := w.topics.sample(ctx, func(m *sarama.ConsumerMessage) { c.addRecord(sampleRecord(m)) }); err != nil {
		return Matching{}, err
	}
	rows := 0
	visit := func(row *outboxread.Row) error {
		rows++
		w.Progress.Count()
		c.addRow(sampleRow(row))
		if c.rows < sampledRows {
			return nil
		}
		if _, found := c.choose(); found {
			return errEnough
		}
		c.forgetRows()
		return nil
	}
	w.Progress.Begin("sampling rows")
	if err := w.rows.sample(ctx, visit); err != nil && !errors.Is(err, errEnough) {
		return Matching{}, err
	}
	m, found := c.choose()
	switch {
	case found:
		return m, nil
	case w.ID.Record != (Field{}) && c.records > 0 && c.having[w.ID.Record] == 0:
		return m, fmt.Errorf("no sampled record has %s; correct --id", w.ID.Record)
	case w.ID.Record != (Field{}) && w.ID.Column != (Field{}):
		return Matching{ID: w.ID}, nil
	}
	return m, w.refusal(rows, c.records)
}

// refusal explains why no id was found.
func (w *Watcher) refusal(rows, records int) error {
	const flags = "name it with --id and --id-column"
	deleted := ""
	if w.rows.withoutBinlog != "" {
		deleted = ". If the relay deletes the rows that it has sent, only the binlog has them, and " + w.rows.withoutBinlog
	}
	switch {
	case records == 0:
		return errors.New("the topics have no records in which to find the event's id; check --topics, or " + flags)
	case rows == 0:
		return fmt.Errorf("table %s has no rows in this period; choose an earlier --since%s", w.rows.table.Name, deleted)
	case len(w.Table.IDColumns) == 0 && w.ID.Column == (Field{}):
		return fmt.Errorf("no column of %s looks like an event's id; %s", w.rows.table.Name, flags)
	}
	columns := strings.Join(w.Table.IDColumns, " or ")
	if w.ID.Column != (Field{}) {
		columns = w.ID.Column.String()
	}
	return fmt.Errorf("the records have no usable id: no header, key or JSON member of %s holds the %s of any of %s. "+
		"Check --topics and --since. If there is an id, %s; if not, have the relay send one in a header%s",
		quote.Count(records, "sampled record"), columns, quote.Count(rows, "row"), flags, deleted)
}

func sampleRecord(m *sarama.ConsumerMessage) sampled {
	s := sampled{}
	for _, h := range slices.Backward(m.Headers[:min(len(m.Headers), maxFields)]) { // the first of a name counts
		s.add(headerPrefix+string(h.Key), h.Value)
	}
	s.add(partKey, m.Key)
	s.add(partValue, m.Value)
	return s
}

func sampleRow(row *outboxread.Row) sampled {
	s := sampled{}
	for i := range row.Cells {
		s.add(row.Table.Columns[i].Name, row.AppendText(nil, i))
	}
	return s
}
