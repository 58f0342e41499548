package watch

import (
	"context"
	"strings"
	"time"

	"github.com/IBM/sarama"

	binlogevent "outbox-relay/binlog/event"
	"outbox-relay/internal/command/outboxread"
)

// addRow enters a row of the table or of the binlog into the ledger.
func (w *Watcher) addRow(ctx context.Context, from *outboxread.Row) error {
	w.Progress.Count()
	now := time.Now().UnixMicro()
	r := row{at: from.Micros, serial: from.Serial, content: w.Matching.rowContent(from)}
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
	id := rowField(from, w.Matching.ID.Column)
	hash := hashID(id)
	if len(id) == 0 {
		id = from.ID
		r.flags |= nameless
		hash = combine(hashID(id), 0)
	}
	r.id = strings.ToValidUTF8(string(id[:min(len(id), maxIDBytes)]), "?")
	return w.judge.ledger.addRow(ctx, hash, &r)
}

// addRecord enters a record into the ledger.
func (w *Watcher) addRecord(ctx context.Context, p *partition, m *sarama.ConsumerMessage) error {
	w.Progress.Count()
	r := record{
		partition: p.index, offset: m.Offset, at: max(m.Timestamp.UnixMicro(), 0), seen: time.Now().UnixMicro(),
		content: w.Matching.recordContent(m),
	}
	if len(m.Key) > 0 {
		r.key = hashID(m.Key)
	}
	id := recordField(m, w.Matching.ID.Record)
	if len(id) == 0 {
		w.judge.addNameless(r.content)
		return nil
	}
	return w.judge.ledger.addRecord(ctx, hashID(id), r)
}

// rowContent returns 0 if the content is unknown.
func (m *Matching) rowContent(r *outboxread.Row) (content uint64) {
	for _, p := range m.Content {
		i := r.Column(p.Column.Part)
		if i < 0 || r.Cells[i].State != binlogevent.CellValue && r.Cells[i].State != binlogevent.CellNull {
			return 0
		}
		content = combine(content, hashLoosely(rowField(r, p.Column)))
	}
	return content
}

func (m *Matching) recordContent(r *sarama.ConsumerMessage) (content uint64) {
	for _, p := range m.Content {
		content = combine(content, hashLoosely(recordField(r, p.Record)))
	}
	return content
}

func rowField(r *outboxread.Row, f Field) []byte {
	return lookup(r.AppendText(nil, r.Column(f.Part)), f.Path)
}

func recordField(m *sarama.ConsumerMessage, f Field) []byte {
	switch f.Part {
	case partKey:
		return lookup(m.Key, f.Path)
	case partValue:
		return lookup(m.Value, f.Path)
	}
	for _, h := range m.Headers {
		if string(h.Key) == f.Part[len(headerPrefix):] {
			return lookup(h.Value, f.Path)
		}
	}
	return nil
}
