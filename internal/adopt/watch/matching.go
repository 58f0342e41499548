package watch

import (
	"strings"

	"github.com/IBM/sarama"

	binlogevent "outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
)

// Pair is a field of rows and the field of records that has the same value.
type Pair struct {
	Column Field `json:"column"`
	Record Field `json:"record"`
}

// Matching says how rows and records are compared.
type Matching struct {
	// ID has the event's id or, with ByContent, its payload.
	ID        Pair
	ByContent bool
	// Content is what else a row has in common with its record. With ByContent it must be equal too. Otherwise it
	// tells the records of this table from others with the same id.
	Content []Pair

	given   bool // by flags
	partial bool // it is guessed, and many of the sampled records have no row
	short   bool // the ids are short enough to be those of another table too
}

// fingerprint is what a row has in common with its record.
type fingerprint struct {
	hash    uint64 // see ledger
	content uint64 // of Matching.Content; 0 if that is unknown
	blank   bool   // it lacks Matching.ID
}

func (m *Matching) fingerprint(id []byte, content uint64) fingerprint {
	f := fingerprint{hash: hashText(id), content: content, blank: len(id) == 0}
	if m.ByContent {
		f.hash ^= content // see payloadHash
	}
	return f
}

// payloadHash returns the part of a fingerprint's hash that stands for the payload, with ByContent.
func payloadHash(hash, content uint64) uint64 { return hash ^ content }

// matchesBlank reports whether a row without Matching.ID has a record that it can be matched with: a tombstone.
func (m *Matching) matchesBlank() bool { return m.ByContent && m.ID.Record == wholeValue }

func (m *Matching) ofRow(r *outboxread.Row) fingerprint {
	var content uint64
	for _, p := range m.Content {
		i := r.Column(p.Column.Part)
		if i < 0 || r.Cells[i].State != binlogevent.CellValue && r.Cells[i].State != binlogevent.CellNull {
			content = 0
			break
		}
		content = combine(content, hashText(rowField(r, p.Column)))
	}
	return m.fingerprint(rowField(r, m.ID.Column), content)
}

// batch returns the array whose first element has the id, unless it is a copy of the row's. Each further object in it
// is an event too: Canal sends the rows of one INSERT in one record.
func (m *Matching) batch() (array, first Field, ok bool) {
	id := m.ID.Record
	path, _, ok := strings.Cut(id.Path, firstElement)
	return Field{id.Part, path}, Field{id.Part, path + firstElement}, ok && !m.ID.Column.inArray()
}

// ofRecord returns a fingerprint for each event in a record, at least one.
func (m *Matching) ofRecord(r *sarama.ConsumerMessage) []fingerprint {
	all := []fingerprint{m.ofEvent(func(f Field) []byte { return recordField(r, f) })}
	array, first, isBatch := m.batch()
	if !isBatch {
		return all
	}

	for i, element := range jsonpath.Elements(recordField(r, array)) {
		field := func(f Field) []byte {
			if path, ok := f.within(first); ok {
				return outboxread.LookupPath(element, path)
			}
			return recordField(r, f)
		}
		if i > 0 && isDocument(outboxread.Unquoted(element)) && field(m.ID.Record) != nil {
			all = append(all, m.ofEvent(field))
		}
	}
	return all
}

func (m *Matching) ofEvent(field func(Field) []byte) fingerprint {
	var content uint64
	for _, p := range m.Content {
		content = combine(content, hashText(field(p.Record)))
	}
	return m.fingerprint(field(m.ID.Record), content)
}

func rowField(r *outboxread.Row, f Field) []byte {
	return outboxread.LookupPath(r.Document(r.Column(f.Part)), f.Path)
}

func recordField(m *sarama.ConsumerMessage, f Field) []byte {
	switch f.Part {
	case partKey:
		return outboxread.LookupPath(m.Key, f.Path)
	case partValue:
		return outboxread.LookupPath(m.Value, f.Path)
	}
	for _, h := range m.Headers {
		if string(h.Key) == f.Part[len(headerPrefix):] {
			return outboxread.LookupPath(h.Value, f.Path)
		}
	}
	return nil
}
