package rowbuf

import (
	"encoding/hex"
	"net/netip"
	"strconv"

	"outbox-relay/internal/mysql/ddl"
)

// AppendAddress prints a UUID, INET4 or INET6 as MariaDB does. The binlog omits trailing zero bytes.
func AppendAddress(dst []byte, role ddl.Role, raw []byte) []byte {
	var b [16]byte
	copy(b[:], raw)
	switch role {
	case ddl.INET4:
		return netip.AddrFrom4([4]byte(b[:])).AppendTo(dst)
	case ddl.INET6:
		return appendINET6(dst, &b)
	}
	dst = hex.AppendEncode(dst, b[:4])
	for _, part := range [...][]byte{b[4:6], b[6:8], b[8:10], b[10:]} {
		dst = hex.AppendEncode(append(dst, '-'), part)
	}
	return dst
}

// appendINET6 differs from RFC 5952: it shortens even a single zero group, and prints ::a.b.c.d with dots.
func appendINET6(dst []byte, b *[16]byte) []byte {
	group := func(i int) uint64 { return uint64(b[2*i])<<8 | uint64(b[2*i+1]) }
	gap, length := -1, 0 // the first of the longest runs of zero groups
	for i, run := 0, 0; i < 8; i++ {
		run++
		if group(i) != 0 {
			run = 0
		} else if run > length {
			gap, length = i+1-run, run
		}
	}
	for i := 0; i < 8; i++ {
		if i == gap {
			dst, i = append(dst, "::"...), i+length-1
			continue
		}
		if i > 0 && i != gap+length {
			dst = append(dst, ':')
		}
		if i == 6 && gap == 0 && (length == 6 || length == 5 && group(5) == 0xffff) {
			return netip.AddrFrom4([4]byte(b[12:])).AppendTo(dst)
		}
		dst = strconv.AppendUint(dst, group(i), 16)
	}
	return dst
}
