// Package gtid holds global transaction identifiers of MySQL and sets of them.
//
// A [Set] is the position of a relay: it holds every transaction that was passed on, and supports tags (MySQL 8.3 and
// later) and holes. Adding the successor of the last added transaction costs O(1) and allocates nothing. Every other
// change uses binary search.
//
// The package is pure: it has no I/O, goroutine or clock. Values are not safe for concurrent use, so clone a set before
// passing it to another goroutine. MariaDB's GTIDs and binlog offsets are mapped onto the same types; see [Kind].
package gtid

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// MaxNumber is the largest transaction number the server accepts (2^63 - 2); the smallest is 1.
const MaxNumber = 1<<63 - 2

// maxTagLength is the longest tag the server accepts, in bytes.
const maxTagLength = 32

// ErrMalformed is wrapped by every error about text or bytes that are not a valid identifier or set.
var ErrMalformed = errors.New("malformed GTID")

// UUID is the identity of the server that a transaction was first committed on.
type UUID [16]byte

// ParseUUID reads the form with dashes, 8-4-4-4-12 hexadecimal digits of either case, or MariaDB's domain-server.
func ParseUUID(s string) (UUID, error) {
	if match := mariaDBServerText.FindStringSubmatch(s); match != nil {
		return parseMariaDBServer(match)
	}
	return parseMySQLUUID(s)
}

func parseMySQLUUID(s string) (UUID, error) {
	var u UUID
	if len(s) != 36 || s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-' {
		return UUID{}, fmt.Errorf("%w: UUID %s is not of the form 8-4-4-4-12 hexadecimal digits", ErrMalformed, excerpt(s))
	}
	if _, err := hex.Decode(u[:], []byte(s[:8]+s[9:13]+s[14:18]+s[19:23]+s[24:])); err != nil {
		return UUID{}, fmt.Errorf("%w: UUID %s has a non-hexadecimal character", ErrMalformed, excerpt(s))
	}
	if u.Kind() != KindMySQL {
		return UUID{}, fmt.Errorf("%w: UUID %s is reserved", ErrMalformed, s)
	}
	return u, nil
}

// String returns the lower-case form with dashes.
func (u UUID) String() string { return string(u.AppendText(make([]byte, 0, 36))) }

// AppendText appends the form of String to dst.
func (u UUID) AppendText(dst []byte) []byte {
	if u.Kind() == KindMariaDB {
		return appendMariaDBServer(dst, u)
	}
	const digits = "0123456789abcdef"
	for i, b := range u {
		if i == 4 || i == 6 || i == 8 || i == 10 {
			dst = append(dst, '-')
		}
		dst = append(dst, digits[b>>4], digits[b&15])
	}
	return dst
}

// Compare orders UUIDs by their bytes, as the server does in sets.
func (u UUID) Compare(v UUID) int { return bytes.Compare(u[:], v[:]) }

// Tag groups transactions of one server (MySQL 8.3 and later). The empty string means no tag. Any other tag has 1 to 32
// characters of [a-z0-9_] and does not start with a digit. This package returns only lower-case tags.
type Tag = string

// ParseTag reads a non-empty tag and converts it to lower case, as the server does.
func ParseTag(s string) (Tag, error) {
	if len(s) == 0 || len(s) > maxTagLength {
		return "", fmt.Errorf("%w: tag %s has %d characters, want 1 to %d", ErrMalformed, excerpt(s), len(s), maxTagLength)
	}
	for i := 0; i < len(s); i++ {
		c := s[i] | 0x20
		switch {
		case c >= 'a' && c <= 'z', s[i] == '_':
		case s[i] >= '0' && s[i] <= '9' && i > 0:
		default:
			return "", fmt.Errorf("%w: tag %s has a character that is not allowed at position %d", ErrMalformed, excerpt(s), i+1)
		}
	}
	return strings.ToLower(s), nil
}

// ValidTag reports whether b is a tag in the form the server stores: not empty, lower case. It does not allocate.
func ValidTag(b []byte) bool {
	if len(b) == 0 || len(b) > maxTagLength || b[0] >= '0' && b[0] <= '9' {
		return false
	}
	for _, c := range b {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '_' {
			return false
		}
	}
	return true
}

// GTID names one transaction. It is comparable. The zero value names none.
type GTID struct {
	UUID   UUID
	Tag    Tag
	Number int64 // 1 … MaxNumber
}

// String returns `uuid:number`, `uuid:tag:number`, `domain-server-sequence` or `file:offset`.
func (g GTID) String() string { return string(g.AppendText(nil)) }

// AppendText appends the form of String to dst.
func (g GTID) AppendText(dst []byte) []byte {
	switch string(g.UUID[:8]) {
	case mariaDBPrefix:
		return appendMariaDBRun(dst, g.UUID, run{1, g.Number})
	case filePrefix:
		return appendOffset(dst, g.Tag, g.Number)
	}
	dst = append(g.UUID.AppendText(dst), ':')
	if g.Tag != "" {
		dst = append(append(dst, g.Tag...), ':')
	}
	return strconv.AppendInt(dst, g.Number, 10)
}

// Parse reads the forms of String. Blanks around the parts are allowed.
func Parse(s string) (GTID, error) {
	// A comparison with Kafka can parse the position of every row, and a regular expression takes longer to fail than
	// a row takes to publish. So each expression sees only text of its form: a MariaDB GTID has no colon, and the name of
	// a binlog file has a dot.
	uuid, rest, hasColon := strings.Cut(s, ":")
	if !hasColon {
		if match := mariaDBRangeText.FindStringSubmatch(strings.TrimSpace(s)); match != nil && match[2] == "" {
			r, err := parseMariaDBRange(match)
			return GTID{UUID: r.UUID, Number: r.Last}, err
		}
		return GTID{}, fmt.Errorf("%w: %s has no number after the UUID", ErrMalformed, excerpt(s))
	}
	if strings.Contains(uuid, ".") {
		if match := fileRangeText.FindStringSubmatch(strings.TrimSpace(s)); match != nil && match[1] == "" {
			return parseOffset(match[3], match[4])
		}
	}

	var g GTID
	var err error
	if g.UUID, err = parseMySQLUUID(strings.TrimSpace(uuid)); err != nil {
		return GTID{}, err
	}
	if tag, number, ok := strings.Cut(rest, ":"); ok {
		if g.Tag, err = ParseTag(strings.TrimSpace(tag)); err != nil {
			return GTID{}, err
		}
		rest = number
	}
	if g.Number, err = parseNumber(strings.TrimSpace(rest)); err != nil {
		return GTID{}, err
	}
	return g, nil
}

// Range is a run of transactions of one server and tag, both ends included.
type Range struct {
	UUID        UUID
	Tag         Tag
	First, Last int64 // 1 ≤ First ≤ Last ≤ MaxNumber
}

// parseNumber accepts decimal digits only: no sign, no blank.
func parseNumber(s string) (int64, error) {
	for i := 0; i < len(s); i++ {
		if s[i] < '0' || s[i] > '9' {
			return 0, fmt.Errorf("%w: %s is not a transaction number", ErrMalformed, excerpt(s))
		}
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 1 || n > MaxNumber {
		return 0, fmt.Errorf("%w: %s is not a transaction number from 1 to %d", ErrMalformed, excerpt(s), int64(MaxNumber))
	}
	return n, nil
}

// excerpt quotes a part of the input for an error message, cut to a readable length.
func excerpt(s string) string {
	const limit = 80
	if len(s) > limit {
		return strconv.Quote(s[:limit]) + "…"
	}
	return strconv.Quote(s)
}
