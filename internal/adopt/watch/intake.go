package watch

import (
	"context"
	"hash/maphash"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

// addRow enters a row of the table or of the binlog into the ledger.
func (w *Watcher) addRow(ctx context.Context, from *outboxread.Row) error {
	w.Progress.Count()
	now := time.Now().UnixMicro()
	f := w.rowFingerprint(from)
	r := row{identity: w.Table.identify(from), at: from.Micros, serial: from.Serial, content: f.content}
	age := r.at
	switch {
	case from.FromBinlog:
		w.seq++
		r.flags, r.seq = logged, w.seq
	case r.at == 0 || r.at > now+time.Minute.Microseconds():
		r.flags, age = scanned|unproven, now
		w.futureRows = w.futureRows || r.at != 0
	case w.rows.scans > 0: // it may just have been committed, whatever its time
		r.flags, age = scanned, now
	default:
		r.flags = scanned
	}
	r.due = age + w.Late.Microseconds()
	if r.at != 0 && !w.inPeriod(r.at) {
		r.flags |= outside
	}
	if w.Table.RouteColumn != "" {
		r.route = w.judge.routes.number(rowField(from, Field{Part: w.Table.RouteColumn}))
	}
	var id string
	switch column := w.Matching.ID.Column; {
	case f.blank:
		r.flags |= nameless
		fallthrough
	case w.Matching.ByContent:
		id = w.Table.Name(from)
	case column.Path == "":
		id = string(outboxread.Unquoted(from.AppendText(nil, from.Column(column.Part))))
	default:
		id = string(rowField(from, column))
	}
	r.id = shownValue(id)
	if r.is(logged) && !r.is(outside) {
		w.alone.add(rowField(from, Field{Part: w.Table.TypeColumn}), r.id, from.Alone)
	}
	return w.judge.ledger.addRow(ctx, f.hash, &r)
}

// shownValue returns a row's id or event type as a report shows it: at most maxIDBytes long, and valid UTF-8.
func shownValue[T string | []byte](value T) string {
	return strings.ToValidUTF8(string(value[:min(len(value), maxIDBytes)]), "?")
}

// rowFingerprint gives a row that no record can match a hash of its own.
func (w *Watcher) rowFingerprint(from *outboxread.Row) fingerprint {
	f := w.Matching.ofRow(from)
	if f.blank && (!w.Matching.matchesBlank() || from.Limit > 0) {
		f.hash = combine(w.Table.identify(from), 0)
	}
	return f
}

// addRecord enters a record into the ledger.
func (w *Watcher) addRecord(ctx context.Context, p *partition, m *sarama.ConsumerMessage) error {
	w.Progress.Count()
	if w.changes.isLater(m) {
		return nil
	}
	for _, f := range w.Matching.ofRecord(m) {
		if err := w.addEvent(ctx, p, m, f); err != nil {
			return err
		}
	}
	return nil
}

func (w *Watcher) addEvent(ctx context.Context, p *partition, m *sarama.ConsumerMessage, f fingerprint) error {
	if f.blank && !w.Matching.matchesBlank() {
		w.judge.addNameless(f.content)
		return nil
	}
	r := record{
		partition: p.index, offset: m.Offset, at: max(m.Timestamp.UnixMicro(), 0), seen: time.Now().UnixMicro(),
		content: f.content, appended: kafkaread.HasAppendTime(m),
	}
	if m.Offset >= p.first { // lookBack reads older records, which were there all along
		r.absentAt = p.readAt
	}
	if len(m.Key) > 0 {
		r.key = hashText(m.Key)
	}
	return w.judge.ledger.addRecord(ctx, f.hash, r)
}

// Name returns the values of a row's Key, as verify --ids takes them.
func (t *Table) Name(row *outboxread.Row) string {
	values := make([]string, len(t.Key))
	for i, column := range t.Key {
		values[i] = string(row.AppendText(nil, row.Column(column)))
	}
	switch len(values) {
	case 0:
		return string(row.ID)
	case 1:
		return values[0]
	}
	return loss.ID(values...)
}

// identify returns a hash that is the same for a row of the table and its INSERT.
func (t *Table) identify(row *outboxread.Row) uint64 {
	if len(t.Key) == 0 { // so only the binlog can be read
		return combine(hashText(row.Position), uint64(row.Number))
	}
	return maphash.String(seed, t.Name(row))
}
