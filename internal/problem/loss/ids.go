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

const (
	// maxIDsText is the longest list that ParseIDs accepts, in bytes.
	maxIDsText = 100 << 10
	plainBytes = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:@#"
	emptyValue = "%"
)

// ID returns the id of a row from the texts of its key columns: percent-encoded, with slashes between them.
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

// SplitID is the inverse of ID. A percent sign without two hexadecimal digits stands for itself.
func SplitID(id string) []string {
	values := strings.Split(id, "/")
	for i, value := range values {
		if value == emptyValue {
			value = ""
		}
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

// IDRange is the whole numbers from First to Last.
type IDRange struct{ First, Last uint64 }

// IDs is an immutable set of results of ID. Its text is a list such as 4,7..9,eu/17.
type IDs struct {
	Spans []IDRange // sorted and apart
	Texts []string  // the ids that are no whole numbers, sorted
}

// NewIDs returns the set of some results of ID.
func NewIDs(ids ...string) IDs {
	var s IDs
	for _, id := range ids {
		if n, ok := parseNumericID(id); ok {
			s.Spans = append(s.Spans, IDRange{n, n})
		} else {
			s.Texts = append(s.Texts, id)
		}
	}
	return s.union(IDs{})
}

// NewIDRanges returns the set of some whole numbers. The spans may overlap and come in any order.
func NewIDRanges(ranges []IDRange) IDs { return IDs{Spans: ranges}.union(IDs{}) }

// Absent returns the numbers of a span that the set lacks.
func (s IDs) Absent(of IDRange) (absent IDs) {
	for _, idRange := range s.Spans {
		if idRange.First > of.Last {
			break
		}
		if idRange.First > of.First {
			absent.Spans = append(absent.Spans, IDRange{of.First, idRange.First - 1})
		}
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

// ParseIDs reads the text of a set.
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
			single = append(single, ID(SplitID(item)...))
		case !firstOK || !lastOK || first > last:
			return IDs{}, fmt.Errorf("%.64q is no range such as 7..9", item)
		default:
			ranges.Spans = append(ranges.Spans, IDRange{first, last})
		}
	}
	return ranges.union(NewIDs(single...)), nil
}

// parseNumericID refuses leading zeros, because 07 and 7 are different ids in a text column.
func parseNumericID(id string) (uint64, bool) {
	n, err := strconv.ParseUint(id, 10, 64)
	return n, err == nil && (id[0] != '0' || id == "0")
}

func (s IDs) union(other IDs) IDs {
	texts := slices.Concat(s.Texts, other.Texts)
	slices.Sort(texts)
	ranges := slices.Concat(s.Spans, other.Spans)
	slices.SortFunc(ranges, func(a, b IDRange) int { return cmp.Compare(a.First, b.First) })
	return IDs{Spans: joinRanges(ranges, 1), Texts: slices.Compact(texts)}
}

// joinRanges joins each of the sorted spans with the next, if that begins at most step after it.
func joinRanges(ranges []IDRange, step uint64) (joined []IDRange) {
	for _, next := range ranges {
		i := len(joined) - 1
		if i >= 0 && (next.First <= joined[i].Last || next.First-joined[i].Last <= step) {
			joined[i].Last = max(joined[i].Last, next.Last)
		} else {
			joined = append(joined, next)
		}
	}
	return joined
}

// Has reports whether the set has a result of ID.
func (s IDs) Has(id string) bool {
	n, ok := parseNumericID(id)
	if !ok {
		_, found := slices.BinarySearch(s.Texts, id)
		return found
	}
	i, _ := slices.BinarySearchFunc(s.Spans, n, func(s IDRange, n uint64) int { return cmp.Compare(s.Last, n) })
	return i < len(s.Spans) && s.Spans[i].First <= n
}

// IsZero reports whether the set is empty.
func (s IDs) IsZero() bool { return len(s.Spans)+len(s.Texts) == 0 }

// Count returns the size of the set. A span counts for at most 2³² ids.
func (s IDs) Count() int64 {
	n := int64(len(s.Texts))
	for _, idRange := range s.Spans {
		n += int64(min(idRange.Last-idRange.First, math.MaxUint32)) + 1
	}
	return n
}

// Column returns the distinct values that Texts have in one column of the key.
func (s IDs) Column(i int) []string {
	distinct := map[string]bool{}
	for _, id := range s.Texts {
		if values := SplitID(id); i < len(values) {
			distinct[values[i]] = true
		}
	}
	return slices.Sorted(maps.Keys(distinct))
}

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

// MarshalText returns the list.
func (s IDs) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText is ParseIDs.
func (s *IDs) UnmarshalText(text []byte) (err error) {
	*s, err = ParseIDs(string(text))
	return err
}
