package watch

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/maphash"
	"strconv"
	"strings"
	"sync"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
)

const (
	partKey, partValue = "key", "value"
	headerPrefix       = "header:"
	pathPrefix         = ":$"
	firstElement       = "[0]"
	maxDepth           = 3 // of the members that are sampled
)

// Field is a part of a record or a column of a row, or a JSON member within either.
type Field struct {
	Part string // key, value, header:NAME, or the name of a column
	Path string // what follows the $ of a JSON path; empty for the whole part
}

// ParseColumn reads COLUMN or COLUMN:$.PATH.
func ParseColumn(text string) Field {
	part, path := outboxread.CutPath(text)
	return Field{part, path}
}

// ParseRecordField reads header:NAME, key or value, each with an optional :$.PATH.
func ParseRecordField(text string) (Field, error) {
	f := ParseColumn(text)
	if f.Part != partKey && f.Part != partValue && (!f.inHeader() || f.Part == headerPrefix) {
		return Field{}, fmt.Errorf("%.100q is not header:NAME, key, key:$.PATH or value:$.PATH", text)
	}
	f.Path = strings.Replace(f.Path, "[*]", firstElement, 1) // see Matching.batch
	return f, nil
}

func (f Field) String() string {
	if f.Path == "" {
		return f.Part
	}
	return f.Part + pathPrefix + f.Path
}

// MarshalText returns the form that the flags take.
func (f Field) MarshalText() ([]byte, error) { return []byte(f.String()), nil }

func (f Field) inHeader() bool { return strings.HasPrefix(f.Part, headerPrefix) }

func (f Field) inArray() bool { return strings.Contains(f.Path, "[") }

// within returns the path of the field from another, if that contains it.
func (f Field) within(outer Field) (path string, ok bool) {
	path, ok = strings.CutPrefix(f.Path, outer.Path)
	return path, ok && f.Part == outer.Part
}

// wholeValue is a record's value, as opposed to a member of it.
var wholeValue = Field{Part: partValue}

// name returns the last name of the field.
func (f Field) name() string {
	if f.Path == "" {
		return strings.TrimPrefix(f.Part, headerPrefix)
	}
	return strings.Trim(f.Path[strings.LastIndexByte(f.Path, '.')+1:], `"`)
}

// eachField visits a field and those within it.
func eachField(f Field, text []byte, depth int, visit func(Field, []byte)) {
	text = outboxread.Unquoted(text)
	if len(text) == 0 {
		return
	}
	visit(f, text)
	if depth == maxDepth {
		return
	}
	jsonpath.Outline(outboxread.AsJSON(text), func(step string, value []byte) {
		isSchema := depth == 0 && step == ".schema" // of Kafka Connect's JsonConverter
		if !isSchema && string(value) != "null" {
			eachField(Field{f.Part, f.Path + step}, value, depth+1, visit)
		}
	})
}

// canonical returns one spelling for the forms in which relays send a UUID or an integer.
func canonical(id []byte) []byte {
	const uuidBytes, longBytes = 16, 8
	switch {
	case len(id) == longBytes && id[0] == 0:
		return strconv.AppendUint(nil, binary.BigEndian.Uint64(id), 10)
	case len(id) == uuidBytes:
		return hex.AppendEncode(nil, id)
	case len(id) == base64.StdEncoding.EncodedLen(uuidBytes):
		if raw, err := base64.StdEncoding.AppendDecode(nil, id); err == nil && len(raw) == uuidBytes {
			return hex.AppendEncode(nil, raw)
		}
	case len(id) == 2*uuidBytes, len(id) == 2*uuidBytes+4:
		if raw, err := hex.AppendDecode(nil, bytes.ReplaceAll(id, []byte("-"), nil)); err == nil {
			return hex.AppendEncode(nil, raw)
		}
	}
	return id
}

var seed = maphash.MakeSeed()

// hashText returns one hash for the spellings of an id, and for those of a JSON document.
func hashText(text []byte) uint64 {
	if isDocument(text) {
		n := normalizers.Get().(*normalizer) //nolint:forcetypeassert // see New
		defer normalizers.Put(n)
		if normal, valid := n.normalize(text); valid {
			return maphash.Bytes(seed, normal)
		}
	}
	return maphash.Bytes(seed, canonical(text))
}

// isDocument reports whether text begins like a JSON object or array.
func isDocument(text []byte) bool {
	text = bytes.TrimLeft(text, " \t\r\n")
	return len(text) > 0 && (text[0] == '{' || text[0] == '[')
}

// SameJSON reports whether two texts are the same JSON object or array, whatever their spaces, escapes and order.
func SameJSON(a, b []byte) bool { return isDocument(a) && isDocument(b) && hashText(a) == hashText(b) }

// normalizer prints JSON as a JSON column would, except that 1.0 becomes 1. Senders that parse a payload do either.
type normalizer struct {
	evaluator jsonpath.Evaluator
	whole     jsonpath.Path
	text      []byte
}

var normalizers = sync.Pool{New: func() any { return new(normalizer) }}

// normalize returns text that is valid until the next call.
func (n *normalizer) normalize(document []byte) (normal []byte, valid bool) {
	text, _, err := n.evaluator.Text(n.text[:0], document, &n.whole)
	if err != nil {
		return nil, false
	}
	n.text = text
	if !bytes.Contains(text, []byte(".0")) {
		return text, true
	}
	normal = text[:0]
	for i, quoted := 0, false; i < len(text); i++ {
		switch c := text[i]; {
		case quoted && c == '\\':
			normal = append(normal, c)
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && c == '.' && text[i+1] == '0' && strings.IndexByte(",]}", text[i+2]) >= 0:
			i++
			continue
		}
		normal = append(normal, text[i])
	}
	return normal, true
}

// combine returns a hash of two hashes.
func combine(a, b uint64) uint64 { return maphash.Comparable(seed, [2]uint64{a, b}) }
