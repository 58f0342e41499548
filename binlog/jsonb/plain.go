package jsonb

import (
	"encoding/binary"

	"outbox-relay/binlog/value/scalar"
)

const (
	// pad is how many bytes of a name are copied at once.
	pad = 32
	// word is up to how many bytes of a string are copied at once.
	word = 16
	// plainRoom is how many bytes a plain member may overwrite: its padded name, one word of a string with its quotes, and
	// another pad because the name may be shorter than its padding.
	plainRoom = pad + pad + word + 2
)

// plain is the fast path for objects of one shape. It writes them for as long as their values are plain: integers of at
// most eight digits, literals, strings of at most 127 bytes that need no escape, and numbers with up to four digits on
// each side of the point. It starts at member i of the object at b[ref:], and continues with the objects of the entries
// from at to end of the array b. buf must have at least s.room bytes.
//
// It returns the object and member at which it stopped, the entry after that object, the bytes written and the budget
// spent. member is len(s.pieces) if the object is complete except for its closing brace, and the next one is absent,
// has another shape or does not fit.
//
// Its inner loop calls only inlined functions, so it need not spill registers. It accesses memory through fixed-size
// slices, each with one bounds check.
func (s *shape) plain(buf, b []byte, ref, i, at, end int) (object, member, next, to, spent int) {
	le := binary.LittleEndian
	size := int(le.Uint16(b[ref+2 : ref+4]))
	entry, pieces := ref+s.values+3*i, s.pieces
objects:
	for {
		for ; i < len(pieces); i++ {
			p := &pieces[i]
			if p.n > pad {
				break objects
			}
			out := (*[plainRoom]byte)(buf[to : to+plainRoom : to+plainRoom])
			*(*[pad]byte)(out[:pad]) = p.first
			n := p.n & (2*pad - 1)
			e := le.Uint32(b[entry : entry+4 : entry+4])
			v := e >> 8 & 0xffff
			entry += 3
			switch e & 0xff {
			case uint16Value:
			case int16Value:
				if v >= 1<<15 {
					break objects
				}
			case literal:
				v &= 0xff
				if int(v) >= len(literals) {
					break objects
				}
				l := &literals[v]
				*(*[8]byte)(out[n : n+8]) = l.text
				to += n + l.n
				continue
			case stringValue:
				from := ref + int(v)
				if int(v) < s.entries || from+word+1 > len(b) {
					break objects
				}
				in := (*[word + 1]byte)(b[from : from+word+1 : from+word+1])
				length := int(in[0])
				if length >= 0x80 || length >= size-int(v) {
					break objects
				}
				if length > word {
					if to+n+length+2 > len(buf) {
						break objects
					}
					text, quoted, bad := b[from+1:from+1+length:from+1+length], buf[to+n:to+n+length+2:to+n+length+2], uint64(0)
					for k, last := 0, false; !last; k += word {
						if k >= length-word { // the last word, which may overlap the one before
							k, last = length-word, true
						}
						x, y := le.Uint64(text[k:k+8:k+8]), le.Uint64(text[k+8:k+16:k+16])
						bad |= escapeBits(x) | escapeBits(y)
						le.PutUint64(quoted[k+1:k+9:k+9], x)
						le.PutUint64(quoted[k+9:k+17:k+17], y)
					}
					if bad != 0 {
						break objects
					}
					quoted[0], quoted[length+1] = '"', '"'
					to += n + length + 2
					spent += length
					if to+s.room > len(buf) {
						i++
						break objects
					}
					continue
				}
				x, y := le.Uint64(in[1:]), le.Uint64(in[9:])
				if length <= 8 {
					if escapeBits(x)&upTo[length] != 0 {
						break objects
					}
				} else if escapeBits(x)|escapeBits(y)&upTo[length-8] != 0 {
					break objects
				}
				out[n] = '"'
				le.PutUint64(out[n+1:], x)
				le.PutUint64(out[n+9:], y)
				out[n+1+length] = '"'
				to += n + length + 2
				spent += length
				continue
			case doubleValue:
				from := ref + int(v)
				if int(v) < s.entries || size-int(v) < 8 || s.debezium {
					break objects
				}
				f, ok := scalar.TenThousandths(le.Uint64(b[from : from+8 : from+8]))
				if !ok || s.mysql57 && f%10000 == 0 {
					break objects
				}
				d := scalar.EightDigits(f)
				text := d | zeros
				switch { // branch prediction guesses the number of digits, so the processor need not wait
				case f >= 10_000_000:
					le.PutUint32(out[n:], uint32(text))
					n += 4
				case f >= 1_000_000:
					le.PutUint32(out[n:], uint32(text>>8))
					n += 3
				case f >= 100_000:
					le.PutUint32(out[n:], uint32(text>>16))
					n += 2
				default:
					out[n] = byte(text >> 24)
					n++
				}
				n &= 2*pad - 1 // changes nothing, but removes the bounds checks below
				out[n] = '.'
				le.PutUint32(out[n+1:], uint32(text>>32))
				switch {
				case d>>40 == 0:
					to += n + 2
				case d>>48 == 0:
					to += n + 3
				case d>>56 == 0:
					to += n + 4
				default:
					to += n + 5
				}
				continue
			case int32Value:
				from := ref + int(v)
				if int(v) < s.entries || size-int(v) < 4 {
					break objects
				}
				v = le.Uint32(b[from : from+4 : from+4])
				if v >= 100_000_000 { // or negative
					break objects
				}
			default:
				break objects
			}
			if v < 10 {
				out[n] = byte('0' + v)
				to += n + 1
				continue
			}
			text := scalar.EightDigits(uint64(v)) | zeros
			switch {
			case v < 100:
				le.PutUint64(out[n:], text>>48)
				to += n + 2
			case v < 1000:
				le.PutUint64(out[n:], text>>40)
				to += n + 3
			case v < 10_000:
				le.PutUint64(out[n:], text>>32)
				to += n + 4
			case v < 100_000:
				le.PutUint64(out[n:], text>>24)
				to += n + 5
			case v < 1_000_000:
				le.PutUint64(out[n:], text>>16)
				to += n + 6
			case v < 10_000_000:
				le.PutUint64(out[n:], text>>8)
				to += n + 7
			default:
				le.PutUint64(out[n:], text)
				to += n + 8
			}
		}
		// The object is complete. Continue if the next one has the same shape.
		if at >= end || to+s.room > len(buf) || spent > len(b) {
			break objects
		}
		e := le.Uint32(b[at : at+4 : at+4])
		following := int(e >> 8 & 0xffff)
		if e&0xff != smallObject || following < end || following+s.end > len(b) || !s.matches(b[following:]) {
			break objects
		}
		size = int(le.Uint16(b[following+2 : following+4]))
		if size < s.end || following+size > len(b) {
			break objects
		}
		*(*[4]byte)(buf[to : to+4 : to+4]) = s.between
		to += s.betweenLen
		spent += s.entries + s.spent
		ref = following
		entry = following + s.values
		i = 0
		at += 3
	}
	return ref, i, at, to, spent
}

const zeros = 0x3030303030303030

// upTo[n] has the high bits of the lowest n bytes set.
var upTo = [...]uint64{0, 0x80, 0x8080, 0x808080, 0x80808080,
	0x8080808080, 0x808080808080, 0x80808080808080, 0x8080808080808080}
