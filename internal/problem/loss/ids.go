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

// Values is the inverse of ID. A percent sign without two hexadecimal digits stands for itself.
func Values(id string) []string {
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

// Span is the whole numbers from First to Last.
type Span struct{ First, Last uint64 }

// IDs is an immutable set of results of ID. Its text is a list such as 4,7..9,eu/17.
type IDs struct {
	Spans []Span   // sorted and apart
	Texts []string // the ids that are no whole numbers, sorted
}

// NewIDs returns the set of some results of ID.
func NewIDs(ids ...string) IDs {
	var s IDs
	for _, id := range ids {
		if n, ok := number(id); ok {
			s.Spans = append(s.Spans, Span{n, n})
		} else {
			s.Texts = append(s.Texts, id)
		}
	}
	return s.union(IDs{})
}

// NewSpans returns the set of some whole numbers. The spans may overlap and come in any order.
func NewSpans(spans []Span) IDs { return IDs{Spans: spans}.union(IDs{}) }

// Absent returns the numbers of a span that the set lacks.
func (s IDs) Absent(of Span) (absent IDs) {
	for _, span := range s.Spans {
		if span.First > of.Last {
			break
		}
		if span.First > of.First {
			absent.Spans = append(absent.Spans, Span{of.First, span.First - 1})
		}
		if span.Last >= of.Last {
			return absent
		}
		of.First = max(of.First, span.Last+1)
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
		first, firstOK := number(from)
		last, lastOK := number(to)
		switch {
		case item == "":
			return IDs{}, errors.New("the list has an empty id")
		case !isRange:
			single = append(single, ID(Values(item)...))
		case !firstOK || !lastOK || first > last:
			return IDs{}, fmt.Errorf("%.64q is no range such as 7..9", item)
		default:
			ranges.Spans = append(ranges.Spans, Span{first, last})
		}
	}
	return ranges.union(NewIDs(single...)), nil
}

// number refuses leading zeros, because 07 and 7 are different ids in a text column.
func number(id string) (uint64, bool) {
	n, err := strconv.ParseUint(id, 10, 64)
	return n, err == nil && (id[0] != '0' || id == "0")
}

func (s IDs) union(other IDs) IDs {
	texts := slices.Concat(s.Texts, other.Texts)
	slices.Sort(texts)
	spans := slices.Concat(s.Spans, other.Spans)
	slices.SortFunc(spans, func(a, b Span) int { return cmp.Compare(a.First, b.First) })
	return IDs{Spans: joinSpans(spans, 1), Texts: slices.Compact(texts)}
}

// joinSpans joins each of the sorted spans with the next, if that begins at most step after it.
func joinSpans(spans []Span, step uint64) (joined []Span) {
	for _, next := range spans {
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
	n, ok := number(id)
	if !ok {
		_, found := slices.BinarySearch(s.Texts, id)
		return found
	}
	i, _ := slices.BinarySearchFunc(s.Spans, n, func(s Span, n uint64) int { return cmp.Compare(s.Last, n) })
	return i < len(s.Spans) && s.Spans[i].First <= n
}

// IsZero reports whether the set is empty.
func (s IDs) IsZero() bool { return len(s.Spans)+len(s.Texts) == 0 }

// Count returns the size of the set. A span counts for at most 2³² ids.
func (s IDs) Count() int64 {
	n := int64(len(s.Texts))
	for _, span := range s.Spans {
		n += int64(min(span.Last-span.First, math.MaxUint32)) + 1
	}
	return n
}

// Column returns the distinct values that Texts have in one column of the key.
func (s IDs) Column(i int) []string {
	distinct := map[string]bool{}
	for _, id := range s.Texts {
		if values := Values(id); i < len(values) {
			distinct[values[i]] = true
		}
	}
	return slices.Sorted(maps.Keys(distinct))
}

func (s IDs) String() string {
	var items []string
	for _, span := range s.Spans {
		item := strconv.FormatUint(span.First, 10)
		if span.Last > span.First {
			item += ".." + strconv.FormatUint(span.Last, 10)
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
