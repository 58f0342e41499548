package watch

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/maphash"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"outbox-relay/internal/mysql/jsonpath"
)

const (
	partKey, partValue = "key", "value"
	headerPrefix       = "header:"
	pathPrefix         = ":$."
	maxDepth           = 3 // of the members that are sampled
)

// Field is a part of a record or a column of a row, or a JSON member within either.
type Field struct {
	Part string // key, value, header:NAME, or the name of a column
	Path string // names joined by dots; empty for the whole part
}

// ParseColumn reads COLUMN or COLUMN:$.PATH.
func ParseColumn(text string) Field {
	part, path, _ := strings.Cut(text, pathPrefix)
	return Field{part, path}
}

// ParseRecordField reads header:NAME, key or value, each with an optional :$.PATH.
func ParseRecordField(text string) (Field, error) {
	f := ParseColumn(text)
	if f.Part != partKey && f.Part != partValue && (!f.inHeader() || f.Part == headerPrefix) {
		return Field{}, fmt.Errorf("%.100q is not header:NAME, key, key:$.PATH or value:$.PATH", text)
	}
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

// name returns the last name of the field.
func (f Field) name() string {
	if f.Path == "" {
		return strings.TrimPrefix(f.Part, headerPrefix)
	}
	return f.Path[strings.LastIndexByte(f.Path, '.')+1:]
}

// unquoted returns the text of a JSON string, and anything else as it is.
func unquoted(text []byte) []byte {
	if len(text) < 2 || text[0] != '"' || !jsonpath.Valid(text) {
		return text
	}
	return jsonpath.AppendUnquoted(nil, text)
}

// structMember matches the last member of what Kafka Connect's StringConverter makes of an envelope.
var structMember = regexp.MustCompile(`[,{](\w+)=([^,{}"]*)$`)

// members visits the members of a JSON object that are not null, or the plain ones at the end of a Struct{...}.
func members(document []byte, visit func(name, value []byte)) {
	if bytes.HasPrefix(document, []byte("Struct{")) {
		const longestTail = 1 << 10
		rest := bytes.TrimSuffix(document[max(len(document)-longestTail, 0):], []byte("}"))
		for m := structMember.FindSubmatch(rest); m != nil; m = structMember.FindSubmatch(rest) {
			visit(m[1], m[2])
			rest = rest[:len(rest)-len(m[0])]
		}
		return
	}
	jsonpath.Members(document, func(name, value []byte) {
		if string(value) != "null" {
			visit(unquoted(name), value)
		}
	})
}

// lookup returns the text at a path, or nil. It also descends into strings that hold JSON.
func lookup(document []byte, path string) (found []byte) {
	document = unquoted(document)
	if path == "" {
		return document
	}
	members(document, func(name, value []byte) {
		rest, ok := strings.CutPrefix(path, string(name))
		if ok && found == nil && (rest == "" || rest[0] == '.') {
			found = lookup(value, strings.TrimPrefix(rest, "."))
		}
	})
	return found
}

// eachField visits a field and those within it.
func eachField(f Field, text []byte, depth int, visit func(Field, []byte)) {
	text = unquoted(text)
	if len(text) == 0 {
		return
	}
	visit(f, text)
	if depth == maxDepth {
		return
	}
	members(text, func(name, value []byte) {
		if depth == 0 && string(name) == "schema" { // of Kafka Connect's JsonConverter
			return
		}
		eachField(Field{f.Part, strings.TrimPrefix(f.Path+"."+string(name), ".")}, value, depth+1, visit)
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

func hashID(id []byte) uint64 { return maphash.Bytes(seed, canonical(id)) }

// hashLoosely ignores the spaces and quotes that a relay may change when it writes JSON again.
func hashLoosely(text []byte) uint64 {
	isBinary := !utf8.Valid(text) || len(text) > 0 && text[0] == 0
	if isBinary {
		return hashID(text)
	}
	return hashID(slices.DeleteFunc(slices.Clone(text), func(b byte) bool { return b <= ' ' || b == '"' || b == '\\' }))
}

// combine returns a hash of two hashes.
func combine(a, b uint64) uint64 { return maphash.Comparable(seed, [2]uint64{a, b}) }
