package router

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/support/stable"
)

const maxFilters = 16

type filterKind uint8

const (
	filterUUID        filterKind = iota // 16 bytes as 8-4-4-4-12 lower-case hexadecimal digits
	filterHex                           // two lower-case hexadecimal digits per byte
	filterBase64                        // standard alphabet with padding
	filterLower                         // Unicode's simple case mapping
	filterUpper                         // likewise
	filterJSON                          // a JSON string
	filterTopic                         // a dot for each run of separators that a topic cannot have
	filterOr                            // another value in place of NULL
	filterReplace                       // every match of a regular expression
	filterSwappedUUID                   // filterUUID for the byte order of UUID_TO_BIN(id, 1)
	filterFromBase64                    // the bytes of base64 text
	filterISO                           // a time in ISO 8601 and UTC, without trailing zeros
	filterFixedISO                      // likewise, with a fixed number of digits of a second
	filterEpochMillis                   // a time in milliseconds since 1970
	filterEpochMicros                   // a time in microseconds since 1970
	filterFromZone                      // filterISO for a local time
	filterHexUUID                       // filterUUID, once it is bound to a column of 32 hexadecimal digits
)

// filterKinds has the filters by name. A name ends in a colon if the filter takes an argument.
var filterKinds = map[string]filterKind{
	"uuid": filterUUID, "hex": filterHex, "base64": filterBase64, "lower": filterLower, "upper": filterUpper,
	"json": filterJSON, "topic": filterTopic, "or:": filterOr, "replace:": filterReplace,
	"uuid_swapped": filterSwappedUUID, "from_base64": filterFromBase64,
	"iso8601": filterISO, "iso8601:": filterFixedISO, "from_zone:": filterFromZone,
	"epoch_ms": filterEpochMillis, "epoch_us": filterEpochMicros,
}

// filter is one step that changes a value.
type filter struct {
	kind        filterKind
	text        string // the filter as it is written, for messages
	fallback    part   // for or: the operand or literal that replaces a NULL
	pattern     *regexp.Regexp
	replacement []byte
	digits      int            // for iso8601: how many digits of a second to print
	zone        *time.Location // for from_zone
}

// cutFilter parses the filter at the start of text.
func cutFilter(text string) (f filter, rest string, err error) {
	end := strings.IndexAny(text, ":|}")
	if end < 0 {
		return f, "", errUnclosed
	}
	name := strings.Trim(text[:end], " ")
	rest = text[end:]
	if rest[0] == ':' {
		name, rest = name+":", strings.TrimLeft(rest[1:], " ")
	}

	var known bool
	f.kind, known = filterKinds[name]
	switch {
	case !known:
		err = fmt.Errorf("unknown filter %q: use uuid, hex, base64, lower, upper, json, topic, or:COLUMN, "+
			"uuid_swapped, from_base64, iso8601, epoch_ms, epoch_us, from_zone:ZONE or replace:/REGEX/TEXT/", name)
	case f.kind == filterReplace:
		rest, err = f.cutReplacement(rest)
	case f.kind == filterFixedISO, f.kind == filterFromZone:
		rest, err = f.cutTimeArgument(rest)
	case f.kind == filterOr && strings.IndexAny(rest, `'"`) == 0:
		f.fallback.literal, rest, known = strings.Cut(rest[1:], rest[:1])
		if !known {
			err = errors.New("filter or: the quote is not closed")
		}
	case f.kind == filterOr:
		f.fallback.operand, rest, err = cutOperand(rest)
	}
	f.text = strings.Trim(text[:len(text)-len(rest)], " ")
	return f, strings.TrimLeft(rest, " "), err
}

var (
	groupReference = regexp.MustCompile(`\$(?:\$|\{(\w+)\}|(\w+))`)
	sedReference   = regexp.MustCompile(`\\\d`)
)

// cutReplacement parses /REGEX/TEXT/.
func (f *filter) cutReplacement(text string) (rest string, err error) {
	var pieces []string
	if text != "" && strings.Contains("/#~!,;%", text[:1]) {
		pieces = strings.SplitN(text[1:], text[:1], 3)
	}
	if len(pieces) != 3 || pieces[0] == "" {
		return "", errors.New("write filter replace as replace:/REGEX/TEXT/, or with one of # ~ ! , ; % for the slashes")
	}
	if f.pattern, err = regexp.Compile(pieces[0]); err != nil {
		return "", fmt.Errorf("filter replace: %w; to match a slash, write replace:#REGEX#TEXT#", err)
	}

	// Package regexp would copy \1 literally, and so give every row the same key or topic.
	if ref := sedReference.FindString(pieces[1]); ref != "" && f.pattern.NumSubexp() > 0 {
		return "", fmt.Errorf("filter replace: write ${%s} instead of %s", ref[1:], ref)
	}
	// Package regexp would silently expand an unknown group to nothing. It also reads $1x as the group "1x".
	for _, m := range groupReference.FindAllStringSubmatch(pieces[1], -1) {
		group := m[1] + m[2]
		n, err := strconv.Atoi(group)
		if group != "" && f.pattern.SubexpIndex(group) < 0 && (err != nil || n > f.pattern.NumSubexp()) {
			return "", fmt.Errorf("filter replace: the expression has no group %q; write ${1} before a letter", group)
		}
	}
	f.replacement = []byte(pieces[1])
	return pieces[2], nil
}

// append adds the filtered text of raw, which is not NULL, to dst. The two must not overlap.
func (f *filter) append(dst, raw []byte) ([]byte, error) {
	switch f.kind {
	case filterUUID:
		return appendUUID(dst, raw)
	case filterSwappedUUID:
		return appendSwappedUUID(dst, raw)
	case filterHexUUID:
		return appendHexUUID(dst, raw)
	case filterHex:
		return hex.AppendEncode(dst, raw), nil
	case filterBase64:
		return base64.StdEncoding.AppendEncode(dst, raw), nil
	case filterFromBase64:
		return appendFromBase64(dst, raw)
	case filterTopic:
		return appendTopicName(dst, raw)
	case filterReplace:
		return append(dst, f.pattern.ReplaceAll(raw, f.replacement)...), nil // the only filter that allocates
	case filterISO, filterFixedISO, filterEpochMillis, filterEpochMicros, filterFromZone:
		return f.appendTime(dst, raw)
	case filterOr: // raw is not NULL, so the fallback does not apply
		return append(dst, raw...), nil
	case filterLower, filterUpper, filterJSON:
		return f.appendText(dst, raw)
	}
	return dst, fmt.Errorf("filter %s is not implemented", f.text)
}

// appendText applies lower, upper or json, which are defined only for UTF-8.
func (f *filter) appendText(dst, raw []byte) ([]byte, error) {
	switch {
	case !utf8.Valid(raw):
		return dst, fmt.Errorf("filter %s needs UTF-8 text; apply base64 or hex first", f.text)
	case f.kind == filterLower:
		return appendMapped(dst, raw, stable.ToLower), nil
	case f.kind == filterUpper:
		return appendMapped(dst, raw, stable.ToUpper), nil
	}
	return jsonpath.AppendQuoted(dst, raw), nil
}

// appendFromBase64 takes the standard and the URL alphabet, with or without padding.
func appendFromBase64(dst, text []byte) ([]byte, error) {
	encoding := base64.RawStdEncoding
	if bytes.ContainsAny(text, "-_") {
		encoding = base64.RawURLEncoding
	}
	decoded, err := encoding.AppendDecode(dst, bytes.TrimRight(text, "=\r\n"))
	if err != nil {
		return dst, fmt.Errorf("filter from_base64: %w", err)
	}
	return decoded, nil
}

func appendUUID(dst, raw []byte) ([]byte, error) {
	if len(raw) != 16 {
		return dst, fmt.Errorf("filter uuid needs 16 bytes, the column has %d", len(raw))
	}
	for i, group := range [...][2]int{{0, 4}, {4, 6}, {6, 8}, {8, 10}, {10, 16}} {
		if i > 0 {
			dst = append(dst, '-')
		}
		dst = hex.AppendEncode(dst, raw[group[0]:group[1]])
	}
	return dst, nil
}

var errNoHexUUID = errors.New("filter uuid needs 32 hexadecimal digits in a text column")

func appendHexUUID(dst, text []byte) ([]byte, error) {
	var id [16]byte
	decoded, err := hex.AppendDecode(id[:0], text)
	if err != nil || len(decoded) != len(id) {
		return dst, errNoHexUUID
	}
	return appendUUID(dst, decoded)
}

// appendSwappedUUID undoes UUID_TO_BIN(id, 1), which swaps the first and the third group of digits.
func appendSwappedUUID(dst, raw []byte) ([]byte, error) {
	if len(raw) != 16 {
		return dst, fmt.Errorf("filter uuid_swapped needs 16 bytes, the column has %d", len(raw))
	}
	id := [16]byte(raw)
	copy(id[0:4], raw[4:8])
	copy(id[4:6], raw[2:4])
	copy(id[6:8], raw[0:2])
	return appendUUID(dst, id[:])
}

func appendMapped(dst, text []byte, mapping func(rune) rune) []byte {
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		dst, text = utf8.AppendRune(dst, mapping(r)), text[size:]
	}
	return dst
}

// appendTopicName replaces separators, such as those in a class name. It refuses text whose meaning it would drop,
// because all words of another script would otherwise become the same dot, and share a topic.
func appendTopicName(dst, text []byte) ([]byte, error) {
	if at := bytes.IndexFunc(text, isForeignLetter); at >= 0 {
		r, _ := utf8.DecodeRune(text[at:])
		return dst, fmt.Errorf("filter topic would drop %q, because a topic's name has only ASCII letters and digits", r)
	}

	for i, c := range text {
		if isTopicCharacter(c) {
			dst = append(dst, c)
		} else if i == 0 || isTopicCharacter(text[i-1]) {
			dst = append(dst, '.')
		}
	}
	return dst, nil
}

// isForeignLetter reports whether r is a letter, an accent or a digit outside ASCII. A byte that is not UTF-8 may be a
// letter too.
func isForeignLetter(r rune) bool {
	return r >= utf8.RuneSelf && (r == utf8.RuneError || unicode.In(r, unicode.Letter, unicode.Mark, unicode.Number))
}
