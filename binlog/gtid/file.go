package gtid

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

const (
	offsetBits    = 36
	offsetMask    = 1<<offsetBits - 1
	maxOffset     = offsetMask >> 1
	maxFileNumber = 1<<(63-offsetBits) - 1
	// originTag marks the Range that carries an Origin. It is neither a valid tag nor the name of a file.
	originTag = "/"
)

var (
	fileUUID = UUID([]byte(filePrefix + "\x00\x00\x00\x00\x00\x00\x00\x00"))

	fileNameText  = regexp.MustCompile(`^([^\pC\pZ,:'\\/][^\pC,:'\\/]*)\.(\d{6}|[1-9]\d{6,9})$`)
	fileRangeText = regexp.MustCompile(`^(?:([^:]+\.\d+):(\d+\+?)\.\.)?([^:]+\.\d+):(\d+\+?)$`)
	originText    = regexp.MustCompile(`^server=(\S+) file=(\d+) created=(\d+)$`)
)

// AtOffset returns the GTID that stands for one byte of a server's binlog files, and for the transaction that starts
// there. Its Tag is the files' base name. A file's number must be below 2^27 and the offset below 32 GiB. Each byte has
// two numbers, so that adding a transaction to the position before it does not move the offset: that set is written
// "binlog.000003:1234+".
//
// As a set, "binlog.000003:1234" is all bytes before that one, and "binlog.000003:4..binlog.000003:1234" is those from
// the first up to the second. A set that reaches MaxNumber has changed over to GTIDs: it contains every byte, and its
// text leaves them out.
func AtOffset(file string, offset uint64) (GTID, error) {
	match := fileNameText.FindStringSubmatch(file)
	if match == nil {
		return GTID{}, fmt.Errorf("%w: %s is not the name of a binlog file", ErrMalformed, excerpt(file))
	}
	n, _ := strconv.ParseInt(match[2], 10, 64) // at most ten digits
	if n < 1 || n > maxFileNumber || offset < 4 || offset > maxOffset {
		return GTID{}, fmt.Errorf("%w: %s:%d needs a file number from 1 to %d and an offset from 4 to %d",
			ErrMalformed, excerpt(file), offset, maxFileNumber, int64(maxOffset))
	}
	return GTID{UUID: fileUUID, Tag: match[1], Number: (n-1)<<offsetBits | int64(offset)<<1}, nil
}

// Offset returns the arguments with which AtOffset made g.
func (g GTID) Offset() (file string, offset uint64) {
	return string(appendFileName(nil, g.Tag, g.Number)), uint64(g.Number & offsetMask >> 1)
}

// WithOffset returns the GTID of another offset in g's file.
func (g GTID) WithOffset(offset uint64) GTID {
	g.Number = g.Number&^offsetMask + int64(offset)<<1
	return g
}

// retired reports whether e holds the file offsets of a position that has changed over to GTIDs.
func (e *entry) retired() bool { return e.uuid == fileUUID && e.runs[len(e.runs)-1].last == MaxNumber }

func appendFileName(dst []byte, base string, number int64) []byte {
	dst = append(append(dst, base...), '.')
	n := number>>offsetBits + 1
	for digit := int64(100_000); digit > n; digit /= 10 {
		dst = append(dst, '0')
	}
	return strconv.AppendInt(dst, n, 10)
}

func appendOffset(dst []byte, base string, number int64) []byte {
	dst = strconv.AppendInt(append(appendFileName(dst, base, number), ':'), number&offsetMask>>1, 10)
	if number&1 != 0 {
		dst = append(dst, '+')
	}
	return dst
}

func appendFileRun(dst []byte, base string, r run) []byte {
	if r.first > 1 {
		dst = append(appendOffset(dst, base, r.first), ".."...)
	}
	return appendOffset(dst, base, r.last+1)
}

func parseOffset(file, offset string) (GTID, error) {
	offset, skipped := strings.CutSuffix(offset, "+")
	n, err := strconv.ParseUint(offset, 10, 64)
	if err != nil {
		return GTID{}, fmt.Errorf("%w: %s is not an offset", ErrMalformed, excerpt(offset))
	}
	g, err := AtOffset(file, n)
	if skipped {
		g.Number++
	}
	return g, err
}

// parseFileRange takes a match of fileRangeText.
func parseFileRange(match []string) (Range, error) {
	end, err := parseOffset(match[3], match[4])
	start := GTID{Tag: end.Tag, Number: 1}
	if err == nil && match[1] != "" {
		start, err = parseOffset(match[1], match[2])
	}
	if err == nil && (start.Tag != end.Tag || start.Number >= end.Number) {
		err = fmt.Errorf("%w: range %s does not end after its start", ErrMalformed, excerpt(match[0]))
	}
	return Range{UUID: fileUUID, Tag: end.Tag, First: start.Number, Last: end.Number - 1}, err
}

// Origin ties the file offsets of a set to one binlog of one server. It is not a member of the set: comparisons, Ranges
// and String ignore it, while Clone, AddSet and MarshalText keep it. The zero value means unknown.
type Origin struct {
	Server  UUID
	File    uint32 // the number of the newest file that was read
	Created uint32 // when that file was created, in seconds since 1970
}

// Origin returns the newest Origin that was added to s.
func (s *Set) Origin() Origin { return s.origin }

// Range returns what AddRange takes to record o, so that o can travel with transactions. o.File must not be 0.
func (o Origin) Range() Range {
	n := int64(o.File)<<32 | int64(o.Created)
	return Range{UUID: o.Server, Tag: originTag, First: n, Last: n}
}

func (s *Set) addOrigin(o Origin) {
	if o.File > s.origin.File {
		s.origin = o
	}
}

func (o Origin) appendText(dst []byte) []byte {
	return fmt.Appendf(dst, "server=%s file=%d created=%d", o.Server, o.File, o.Created)
}

// parseOrigin takes a match of originText.
func parseOrigin(match []string) (Range, error) {
	server, badServer := ParseUUID(match[1])
	file, badFile := strconv.ParseUint(match[2], 10, 63-offsetBits)
	created, badTime := strconv.ParseUint(match[3], 10, 32)
	if cmp.Or(badServer, badFile, badTime) != nil || file == 0 {
		return Range{}, fmt.Errorf("%w: %s does not identify a binlog", ErrMalformed, excerpt(match[0]))
	}
	return Origin{server, uint32(file), uint32(created)}.Range(), nil
}
