package jsonb

import (
	"bytes"
	"strconv"

	"outbox-relay/binlog/value/scalar"
)

func appendDebezium(dst, doc []byte, known *shapes) ([]byte, error) {
	if len(doc) == 0 {
		return append(dst, "{}"...), nil
	}
	doc = parsed(doc)
	w := writer{out: dst, budget: len(doc), known: known, hex: "0123456789ABCDEF", debezium: true}
	return w.document(dst, doc)
}

// appendPlainJavaDouble appends the result of Java's Double.toString or, if that has an exponent, the exact value in
// decimal digits. f must be finite.
func appendPlainJavaDouble(dst []byte, f float64) []byte {
	from := len(dst)
	dst = scalar.AppendJavaDouble(dst, f)
	if bytes.IndexByte(dst[from:], 'E') < 0 {
		return dst
	}
	// The smallest double has 1074 digits after the point, so nothing is rounded.
	dst = strconv.AppendFloat(dst[:from], f, 'f', 1074, 64)
	end := len(dst)
	for dst[end-1] == '0' {
		end--
	}
	if dst[end-1] == '.' {
		end--
	}
	return dst[:end]
}

// debeziumTemporal writes a packed date or time as the connector's decoder does, bugs included. The decoder extracts
// the parts with an arithmetic shift and Java's remainder, which keeps the sign, so a negative TIME gets wrong numbers
// and stray minus signs (-11:12:13 is `12:0-13:0-13`). The minute passes through a 32-bit integer, which is negative in
// years whose month count has bit 15 set (9999-12-31 23:59:59 has minute `0-5`).
func (w *writer) debeziumTemporal(field byte, packed int64) {
	value := packed >> 24
	minute, second, micros := int64(int32(value>>6)%64), value%64, packed%(1<<24)
	w.out = append(w.out, '"')
	if field == fieldTime {
		hour := int64(int32(value>>12) % 1024)
		if value < 0 {
			hour = -hour
		}
		w.javaClock(hour, minute, second, micros)
		w.out = append(w.out, '"')
		return
	}
	yearMonth := int64(int32(value>>22) % (1 << 17))
	w.out = appendJavaPadded(w.out, yearMonth/13, 4)
	w.out = appendJavaPadded(append(w.out, '-'), yearMonth%13, 2)
	w.out = appendJavaPadded(append(w.out, '-'), int64(int32(value>>17)%32), 2)
	if field != fieldDate {
		w.out = append(w.out, ' ')
		w.javaClock(int64(int32(value>>12)%32), minute, second, micros)
	}
	w.out = append(w.out, '"')
}

func (w *writer) javaClock(hour, minute, second, micros int64) {
	w.out = appendJavaPadded(w.out, hour, 2)
	w.out = appendJavaPadded(append(w.out, ':'), minute, 2)
	w.out = appendJavaPadded(append(w.out, ':'), second, 2)
	if micros == 0 {
		return
	}
	w.out = append(w.out, '.')
	digits := 6
	for ; micros%10 == 0; micros /= 10 {
		digits--
	}
	if micros < 0 { // padded as one digit before its trailing zeros are removed
		w.out = strconv.AppendInt(append(w.out, "00000"...), micros, 10)
		return
	}
	w.out = appendJavaPadded(w.out, micros, digits)
}

// appendJavaPadded pads n with zeros to width digits. A negative number counts as one digit, and its sign follows the
// zeros.
func appendJavaPadded(dst []byte, n int64, width int) []byte {
	digits := 1
	for m := n; m >= 10; m /= 10 {
		digits++
	}
	for ; digits < width; digits++ {
		dst = append(dst, '0')
	}
	return strconv.AppendInt(dst, n, 10)
}
