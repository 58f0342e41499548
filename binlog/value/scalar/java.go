package scalar

import (
	"bytes"
	"math"
	"strconv"
)

// AppendJavaDouble appends the result of Java's Double.toString: the shortest digits that round-trip, with at least one
// after the point. The form is plain from 0.001 up to but excluding 10,000,000, and `1.0E-4` elsewhere. f must be
// finite.
func AppendJavaDouble(dst []byte, f float64) []byte { return appendJava(dst, f, 64) }

// AppendJavaFloat is AppendJavaDouble for Java's Float.toString.
func AppendJavaFloat(dst []byte, f float32) []byte { return appendJava(dst, float64(f), 32) }

func appendJava(dst []byte, f float64, bits int) []byte {
	a := math.Abs(f)
	if a == 0 || a >= 1e-3 && a < 1e7 {
		from := len(dst)
		dst = strconv.AppendFloat(dst, f, 'f', -1, bits)
		if bytes.IndexByte(dst[from:], '.') < 0 {
			dst = append(dst, ".0"...)
		}
		return dst
	}
	var buf [32]byte
	sci := strconv.AppendFloat(buf[:0], f, 'e', -1, bits)
	at := 1
	if f < 0 {
		at = 2
	}
	if sci[at] == 'e' {
		// If one digit would do, Java prints the nearest two: 5e-324 is 4.9E-324.
		sci = strconv.AppendFloat(buf[:0], f, 'e', 1, bits)
	}
	mantissa, exp, _ := bytes.Cut(sci, []byte("e"))
	dst = append(append(dst, mantissa...), 'E')
	if exp[0] == '-' {
		dst = append(dst, '-')
	}
	return append(dst, bytes.TrimLeft(exp[1:], "0")...) // the exponent is never 0 here
}
