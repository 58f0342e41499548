package loss

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Problems identify rows by id, both in the checkpoint and in flags such as `verify --ids`. A primary key can have
// several columns and contain any bytes, so this file defines a text form for one row's id and for a set of ids.
//
// For example, the set "4,7..9,eu/17" has the rows 4, 7, 8 and 9, and the row whose two key columns are "eu" and 17.
// Consecutive numbers are kept as ranges, so a million consecutive AUTO_INCREMENT ids need only a few bytes.
//
// A value is the raw text of one key column, and an id is the encoded text that ID builds from a row's values. An id is
// numeric if it is a decimal uint64 without a sign or leading zeros. Only the text decides that, and not the column's
// type: "7" from a VARCHAR column is numeric, but "07", "-7" and "7/8" are not. Ids are compared byte by byte, whatever
// the column's collation is.

const (
	// maxIDsText is the longest list that ParseIDs accepts, in bytes. String has no limit, so code that stores a set must
	// keep it short enough, as Rows.widenToFit does.
	maxIDsText = 100 << 10
	// plainBytes are the bytes that ID does not percent-encode. They must not include the separators "," and "/", the
	// escape character "%", or white space, which ParseIDs trims.
	plainBytes = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:@#"
	// emptyValue is how ID writes an empty column, so that an id is never the empty string. It cannot be mistaken for the
	// value "%", which is written as "%25".
	emptyValue = "%"
)

// ID returns the id of a row, given the values of its key columns as text. The values are percent-encoded and joined
// with slashes. For example, ID("a,b", "17") is "a%2Cb/17". A dot that is followed by another dot is encoded too, so
// that an id cannot be mistaken for a range.
func ID(values ...string) string {
	var id []byte
	for i, value := range values {
		if i > 0 {
			id = append(id, '/')
		}
		if value == "" {
			id = append(id, emptyValue...)
		}
		for n, c := range []byte(value) {
			if strings.IndexByte(plainBytes, c) < 0 || strings.HasPrefix(value[n:], "..") {
				id = fmt.Appendf(id, "%%%02X", c)
			} else {
				id = append(id, c)
			}
		}
	}
	return string(id)
}

// SplitID is the inverse of ID: it returns the values of the key columns. A percent sign that is not followed by two
// hexadecimal digits is kept as it is, so SplitID accepts any text, including an id that a user has typed.
func SplitID(id string) []string {
	values := strings.Split(id, "/")
	for i, value := range values {
		if value == emptyValue {
			value = ""
		}

		// Each part but the first followed a percent sign. For example, "a%2Cb" has the parts "a" and "2Cb", and the second
		// becomes ",b". n counts from the second part, so that part is parts[n+1].
		parts := strings.Split(value, "%")
		for n, part := range parts[1:] {
			if c, _ := hex.DecodeString(part[:min(len(part), 2)]); len(c) == 1 {
				parts[n+1] = string(c) + part[2:]
			} else {
				parts[n+1] = "%" + part
			}
		}
		values[i] = strings.Join(parts, "")
	}
	return values
}

// IDRange is the numeric ids from First to Last, inclusive.
type IDRange struct{ First, Last uint64 }

// IDs is an immutable set of row ids, each in the form that the function ID returns. The zero value is the empty set.
// Has and Absent rely on the order of the fields' elements, which NewIDs, NewIDRanges and ParseIDs establish. Copies
// share their slices, so callers must not modify the elements.
type IDs struct {
	// Spans has the numeric ids as ranges. The ranges are sorted, and neither overlap nor touch.
	Spans []IDRange
	// Texts has all other ids, sorted. These include the ids of keys with several columns.
	Texts []string
}

// NewIDs returns the set of the given ids, which must be in the form that ID returns.
func NewIDs(ids ...string) IDs {
	var s IDs
	for _, id := range ids {
		if n, ok := parseNumericID(id); ok {
			s.Spans = append(s.Spans, IDRange{n, n})
		} else {
			s.Texts = append(s.Texts, id)
		}
	}
	return s.union(IDs{}) // sorts the ids and joins consecutive numbers
}

// NewIDRanges returns the set of the numbers in the given ranges. The ranges may overlap, and may be in any order, but
// each must have First <= Last.
func NewIDRanges(ranges []IDRange) IDs { return IDs{Spans: ranges}.union(IDs{}) }

// Absent returns the numbers in the given range that are not in s. For example, if s is "4,7..9", the absent numbers in
// the range 1..8 are "1..3,5..6". Texts plays no part.
func (s IDs) Absent(of IDRange) (absent IDs) {
	// The loop advances of.First past each range of s, so the variable "of" is always the part that remains to be checked.
	for _, idRange := range s.Spans {
		if idRange.First > of.Last {
			break
		}
		if idRange.First > of.First {
			absent.Spans = append(absent.Spans, IDRange{of.First, idRange.First - 1})
		}
		// Nothing remains. Returning here also keeps idRange.Last+1 from overflowing.
		if idRange.Last >= of.Last {
			return absent
		}
		of.First = max(of.First, idRange.Last+1)
	}

	if of.First <= of.Last {
		absent.Spans = append(absent.Spans, of)
	}
	return absent
}

// ParseIDs parses a set in the form that IDs.String returns, such as "4,7..9,eu/17". The items may be in any order, may
// overlap, and may have spaces around them. An empty text is an error, so the empty set cannot be parsed.
func ParseIDs(text string) (IDs, error) {
	if len(text) > maxIDsText {
		return IDs{}, fmt.Errorf("the list has %d bytes; the limit is %d", len(text), maxIDsText)
	}

	var ranges IDs
	var single []string
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		from, to, isRange := strings.Cut(item, "..")
		first, firstOK := parseNumericID(from)
		last, lastOK := parseNumericID(to)
		switch {
		case item == "":
			return IDs{}, errors.New("the list has an empty id")
		case !isRange:
			single = append(single, ID(SplitID(item)...)) // normalizes the percent-encoding
		case !firstOK || !lastOK || first > last:
			return IDs{}, fmt.Errorf("%.64q is no range such as 7..9", item)
		default:
			ranges.Spans = append(ranges.Spans, IDRange{first, last})
		}
	}

	return ranges.union(NewIDs(single...)), nil
}

// parseNumericID returns the number that an id represents. An id with leading zeros is not numeric, because 07 and 7
// are different ids in a text column.
func parseNumericID(id string) (uint64, bool) {
	n, err := strconv.ParseUint(id, 10, 64)
	// ParseUint rejects an empty id, so id[0] exists.
	return n, err == nil && (id[0] != '0' || id == "0")
}

// union returns the ids of both sets, in new slices. Its inputs need not be sorted, so it also serves to normalize a
// new set.
func (s IDs) union(other IDs) IDs {
	texts := slices.Concat(s.Texts, other.Texts)
	slices.Sort(texts)
	ranges := slices.Concat(s.Spans, other.Spans)
	slices.SortFunc(ranges, func(a, b IDRange) int { return cmp.Compare(a.First, b.First) })
	return IDs{Spans: joinRanges(ranges, 1), Texts: slices.Compact(texts)}
}

// joinRanges takes ranges that are sorted by First, and joins each with the next if the next begins at most step after
// its end. A step of 1 joins only ranges that overlap or touch. Rows.widenToFit passes larger steps to shorten the
// text, and the result then has additional ids: with a step of 3, "4,7..9" becomes "4..9".
func joinRanges(ranges []IDRange, step uint64) (joined []IDRange) {
	for _, next := range ranges {
		i := len(joined) - 1
		// Overlapping ranges are tested first, because the unsigned subtraction would wrap around for them.
		if i >= 0 && (next.First <= joined[i].Last || next.First-joined[i].Last <= step) {
			joined[i].Last = max(joined[i].Last, next.Last)
		} else {
			joined = append(joined, next)
		}
	}
	return joined
}

// Has reports whether the set contains an id, which must be in the form that ID returns.
func (s IDs) Has(id string) bool {
	n, ok := parseNumericID(id)
	if !ok {
		_, found := slices.BinarySearch(s.Texts, id)
		return found
	}

	// Find the first range that ends at or after n. No other range can contain n.
	i, _ := slices.BinarySearchFunc(s.Spans, n, func(s IDRange, n uint64) int { return cmp.Compare(s.Last, n) })
	return i < len(s.Spans) && s.Spans[i].First <= n
}

// IsZero reports whether the set is empty.
func (s IDs) IsZero() bool { return len(s.Spans)+len(s.Texts) == 0 }

// Count returns the number of ids in the set. Each range counts as at most 2³² ids, so that the sum cannot overflow.
// The result is too low for a set with a larger range.
func (s IDs) Count() int64 {
	n := int64(len(s.Texts))
	for _, idRange := range s.Spans {
		n += int64(min(idRange.Last-idRange.First, math.MaxUint32)) + 1
	}
	return n
}

// Column returns the distinct decoded values of key column i among the ids in Texts, in sorted order. Columns count
// from 0. For "4,eu/17,us/17", column 0 has "eu" and "us". A caller that builds an SQL condition from these values must
// add the ranges in Spans itself.
func (s IDs) Column(i int) []string {
	distinct := map[string]bool{}
	for _, id := range s.Texts {
		if values := SplitID(id); i < len(values) {
			distinct[values[i]] = true
		}
	}
	return slices.Sorted(maps.Keys(distinct))
}

// String returns the set as a comma-separated list, such as "4,7..9,eu/17". The empty set is "".
func (s IDs) String() string {
	var items []string
	for _, idRange := range s.Spans {
		item := strconv.FormatUint(idRange.First, 10)
		if idRange.Last > idRange.First {
			item += ".." + strconv.FormatUint(idRange.Last, 10)
		}
		items = append(items, item)
	}
	return strings.Join(append(items, s.Texts...), ",")
}

// MarshalText returns the same list as String. UnmarshalText rejects the text of the empty set, so a JSON field of this
// type needs the option omitzero.
func (s IDs) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses a list with ParseIDs.
func (s *IDs) UnmarshalText(text []byte) (err error) {
	*s, err = ParseIDs(string(text))
	return err
}
