package jsonb

import (
	"bytes"
	"encoding/binary"
)

// Limits of the cache: slots, keys per object, and total bytes of an object's keys.
const (
	shapeSlots = 64
	shapeNames = 64
	shapeBytes = 1024
	shapeTries = 8 // attempts to learn different shapes that have the same hash
)

// shapes caches the keys of earlier objects. A few programs write all documents of a table, and one writes all elements
// of an array, so most objects have the same keys as an earlier one. The server stores equal keys as the same bytes at
// the same offsets, so the text before each value can be reused.
type shapes struct {
	slots [shapeSlots]slot
	last  *slot // of the latest hit
}

// slot is one entry of the cache.
type slot struct {
	hash    uint64 // of the last object that used the slot, cached or not
	learned int    // how many shapes were built for this hash
	shape   *shape // may be nil
	next    *slot  // of the different shape that last followed this one
}

// shape is the part of a small object before its values, as stored and as text. It is immutable, because a nested
// object may take over the slot while the outer one is being written.
type shape struct {
	values     int      // offset of the value entries
	entries    int      // offset of the end of the entries, where the keys start
	end        int      // offset of the end of the last key
	words      []masked // how an object with these keys starts
	spent      int      // total bytes of the keys
	room       int      // the most output for an object of plain values, including what plain overwrites
	debezium   bool
	mysql57    bool
	between    [4]byte // the text between two such objects in an array
	betweenLen int
	pieces     []piece // the text before each value: `{"first": `, `, "second": ` and so on
}

// piece is text whose first pad bytes are copied at once, even if it is shorter.
type piece struct {
	n     int
	first [pad]byte
	rest  []byte
}

// masked is eight bytes of an object, with a mask that excludes its size and value entries, which vary.
type masked struct {
	at         int
	bits, mask uint64
}

// matches reports whether the object at the start of b has this shape.
func (s *shape) matches(b []byte) bool {
	if s == nil || len(b) < s.end {
		return false
	}
	if s.end <= 64 && len(b) >= 72 { // one bounds check for all words
		near := (*[72]byte)(b)
		for i := range s.words {
			m := &s.words[i]
			if (binary.LittleEndian.Uint64(near[m.at&63:])^m.bits)&m.mask != 0 {
				return false
			}
		}
		return true
	}
	for i := range s.words {
		m := &s.words[i]
		if (binary.LittleEndian.Uint64(b[m.at:m.at+8:m.at+8])^m.bits)&m.mask != 0 {
			return false
		}
	}
	return true
}

// lookup returns the cached shape of the object at the start of b. If it returns nil, the caller reads each key.
func (s *shapes) lookup(w *writer, b []byte) *shape {
	last := s.last
	if last == nil {
		return s.find(w, b)
	}
	if last.shape.matches(b) {
		return last.shape
	}
	if next := last.next; next != nil && next.shape.matches(b) {
		s.last = next
		return next.shape
	}
	return s.find(w, b)
}

// find looks the object up by a hash of its keys. It caches a shape only when its slot sees the same hash twice in a
// row, so that keys that are data, such as ids, cost only the lookup.
func (s *shapes) find(w *writer, b []byte) *shape {
	if len(b) < 4 {
		return nil
	}
	count, size := int(binary.LittleEndian.Uint16(b)), int(binary.LittleEndian.Uint16(b[2:]))
	values := 4 + 4*count
	entries := values + 3*count
	if count == 0 || count > shapeNames || size < entries || size > len(b) {
		return nil
	}
	last := b[values-4:]
	end := int(binary.LittleEndian.Uint16(last)) + int(binary.LittleEndian.Uint16(last[2:]))
	if end-entries < 8 || end-entries > shapeBytes || end > size {
		return nil
	}
	names := b[entries:end]
	hash := binary.LittleEndian.Uint64(names)*0x9e3779b97f4a7c15 ^
		binary.LittleEndian.Uint64(names[len(names)-8:])*0xc2b2ae3d27d4eb4f ^ uint64(count<<12|len(names))
	slot := &s.slots[hash*0x9e3779b97f4a7c15>>58]
	switch {
	case slot.hash != hash:
		slot.hash = hash
		slot.learned = 0
		slot.shape = nil
		return nil
	case slot.shape.matches(b):
	case slot.learned == shapeTries:
		return nil
	default:
		slot.learned++
		slot.shape = newShape(w, b[:end], values, entries)
		if slot.shape == nil {
			slot.learned = shapeTries
			return nil
		}
	}
	if s.last != nil {
		s.last.next = slot
	}
	s.last = slot
	return slot.shape
}

// newShape returns the shape of the object b, which ends at its last key. It returns nil if the keys are not
// contiguous.
func newShape(w *writer, b []byte, values, entries int) *shape {
	s := &shape{values: values, entries: entries, end: len(b), spent: len(b) - entries, debezium: w.debezium}
	s.mysql57 = w.mysql57
	s.betweenLen = copy(s.between[:], w.comma([]byte{'}'}))
	mask := bytes.Repeat([]byte{0xff}, len(b))
	clear(mask[2:4]) // the size
	clear(mask[values:entries])
	for at := 0; at < len(b); at += 8 {
		at := min(at, len(b)-8)
		m := masked{at, binary.LittleEndian.Uint64(b[at:]), binary.LittleEndian.Uint64(mask[at:])}
		m.bits &= m.mask
		if m.mask != 0 {
			s.words = append(s.words, m)
		}
	}
	for at := 4; at < values; at += 4 {
		name, ok := keyOf(b, b[at:], uint64(entries), layout{wide: 2})
		if !ok || int(binary.LittleEndian.Uint16(b[at:])) != entries {
			return nil
		}
		entries += len(name)
		text := []byte{'{'}
		if at > 4 {
			text = w.comma(text[:0])
		}
		text = w.colon(appendString(text, name, w.hex))
		p := piece{n: len(text)}
		p.rest = text[copy(p.first[:], text):]
		s.pieces = append(s.pieces, p)
		s.room += p.n + word + 2
	}
	s.room += plainRoom
	return s
}
