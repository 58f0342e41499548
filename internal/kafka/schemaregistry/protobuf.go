package schemaregistry

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

var errNotProtobuf = errors.New("it is not a Protobuf message without a frame")

func protobufCodec(schema, message string) (codec, error) {
	indexes := messageIndexes(schema, strings.TrimPrefix(message, "."))
	switch {
	case indexes == nil && message == "":
		return nil, errors.New("it defines no Protobuf message")
	case indexes == nil:
		return nil, fmt.Errorf("it has no message %q", message)
	case slices.Equal(indexes, []int{0}): // the wire format abbreviates the first message
		indexes = nil
	}
	prefix := binary.AppendVarint(nil, int64(len(indexes)))
	for _, i := range indexes {
		prefix = binary.AppendVarint(prefix, int64(i))
	}
	return func(dst, value []byte) ([]byte, error) {
		for rest := value; len(rest) > 0; {
			_, _, n := protowire.ConsumeField(rest)
			if n < 0 {
				return nil, errNotProtobuf
			}
			rest = rest[n:]
		}
		return append(append(dst, prefix...), value...), nil
	}, nil
}

var protoToken = regexp.MustCompile(`(?s)//[^\n]*|/\*.*?\*/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[\w.]+|\S`)

// messageIndexes returns the position of a message among its siblings, after those of the messages around it. The
// name may lack its package, and an empty one means the first message. The result is nil if there is no such message.
func messageIndexes(schema, name string) []int {
	for m := range messagesOf(schema) {
		if name == "" || name == m.name || name == m.pkg+m.name {
			return m.indexes
		}
	}
	return nil
}

func topLevelMessages(schema string) (names []string) {
	for m := range messagesOf(schema) {
		if len(m.indexes) == 1 {
			names = append(names, m.name)
		}
	}
	return names
}

type protoMessage struct {
	pkg, name string // pkg is empty or ends with a dot
	indexes   []int
}

func messagesOf(schema string) iter.Seq[protoMessage] {
	return func(yield func(protoMessage) bool) { scanMessages(schema, yield) }
}

// maxNesting is more than protoc allows.
const maxNesting = 100

func scanMessages(schema string, yield func(protoMessage) bool) {
	type block struct {
		prefix   string // of the names inside
		indexes  []int
		messages int
	}
	open, pkg := []block{{}}, ""
	var keyword, previous string // the last two tokens
	for _, token := range protoToken.FindAllString(schema, -1) {
		switch outer := &open[len(open)-1]; {
		case strings.HasPrefix(token, "/"):
			continue
		case token == ";" && keyword == "package":
			pkg = previous + "."
		case token == "{" && keyword == "message":
			found, indexes := outer.prefix+previous, append(slices.Clip(outer.indexes), outer.messages)
			if len(open) > maxNesting || !yield(protoMessage{pkg, found, indexes}) {
				return
			}
			outer.messages++
			open = append(open, block{prefix: found + ".", indexes: indexes})
		case token == "{":
			open = append(open, block{})
		case token == "}" && len(open) > 1:
			open = open[:len(open)-1]
		}
		keyword, previous = previous, token
	}
}
