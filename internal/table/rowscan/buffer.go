package rowscan

import (
	"encoding/binary"
	"encoding/json"
)

// chunkBytes is the size from which a buffer takes no further row.
const chunkBytes = 2 << 20

// buffer holds the rows of a statement as the server sent them, so that its transaction can end before they are used.
type buffer struct {
	data []byte // each value has its length plus 1 before it, or 0 for NULL
	rows []bufferedRow
	next int // the row that Next returns
}

type bufferedRow struct {
	offset int
	key    json.RawMessage // under which it was listed; nil if that is its own
}

func (b *buffer) reset() {
	if cap(b.data) > 2*chunkBytes {
		b.data = nil
	}
	b.data, b.rows, b.next = b.data[:0], b.rows[:0], 0
}

// fill reads a result to its end. It reports whether it had to drop the last rows.
func (b *buffer) fill(r *Rows) (cut bool, err error) {
	for {
		ok, err := r.result.Next(r.received)
		switch {
		case !ok:
			return cut, err
		case len(b.data) >= chunkBytes:
			cut = true
		default:
			b.add(r.received)
		}
	}
}

func (b *buffer) add(values [][]byte) {
	b.rows = append(b.rows, bufferedRow{offset: len(b.data)})
	for _, v := range values {
		if v == nil {
			b.data = append(b.data, 0)
			continue
		}
		b.data = append(binary.AppendUvarint(b.data, uint64(len(v))+1), v...)
	}
}

// load reads the values of a row.
func (b *buffer) load(row bufferedRow, values [][]byte) {
	rest := b.data[row.offset:]
	for i := range values {
		size, n := binary.Uvarint(rest)
		rest, values[i] = rest[n:], nil
		if size > 0 {
			values[i], rest = rest[:size-1:size-1], rest[size-1:]
		}
	}
}

// Next implements cellSource.
func (b *buffer) Next(values [][]byte) (bool, error) {
	if b.next == len(b.rows) {
		return false, nil
	}
	b.load(b.rows[b.next], values)
	b.next++
	return true, nil
}

// capacity returns how many rows like the present ones will probably fit. There must be one.
func (b *buffer) capacity() int {
	return max(int(int64(len(b.rows))*(chunkBytes*3/4)/int64(len(b.data))), 1)
}
