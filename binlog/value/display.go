package value

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

	"outbox-relay/binlog/event"
)

// AppendDisplayed is like [Append], but also applies the column's [event.Display]. For example, Append prints 42 for an
// INT(5) ZEROFILL and 12345.7 for a FLOAT(10,2), where AppendDisplayed prints 00042 and 12345.67, as SELECT does.
func AppendDisplayed(dst []byte, col *event.Column, raw []byte) ([]byte, error) {
	out, err := Append(dst, col, raw)
	if err != nil {
		return dst, err
	}

	from, decimals := len(dst), int(col.Display.Decimals)
	switch { // Append has checked the length of raw
	case !col.Display.Fixed:
	case col.Type == event.ColumnFloat:
		out = appendFixed(out[:from], float64(math.Float32frombits(binary.LittleEndian.Uint32(raw))), decimals)
	case col.Type == event.ColumnDouble:
		out = appendFixed(out[:from], math.Float64frombits(binary.LittleEndian.Uint64(raw)), decimals)
	}

	if missing := int(col.Display.Width) - (len(out) - from); missing > 0 {
		out = appendZeros(out, missing)
		copy(out[from+missing:], out[from:])
		appendZeros(out[:from], missing) // overwrites the start of the text that was moved
	}
	return out, nil
}

// appendFixed appends f with exactly that many decimals (MySQL source: my_fcvt). The server prints no more digits than
// identify the double, and fills up with zeros. So 0.1 with 20 decimals does not end in 555, as it would with printf.
func appendFixed(dst []byte, f float64, decimals int) []byte {
	out := strconv.AppendFloat(dst, f, 'f', -1, 64)
	_, fraction, hasPoint := bytes.Cut(out[len(dst):], []byte("."))
	if len(fraction) > decimals {
		return strconv.AppendFloat(out[:len(dst)], f, 'f', decimals, 64)
	}

	if !hasPoint && decimals > 0 {
		out = append(out, '.')
	}
	return appendZeros(out, decimals-len(fraction))
}

func appendZeros(dst []byte, n int) []byte {
	for range n {
		dst = append(dst, '0')
	}
	return dst
}
