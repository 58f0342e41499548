package fromdebezium

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const maxEmbedded = 100

var errTooManyEmbedded = fmt.Errorf("the file has more than %d connectors", maxEmbedded)

var (
	commentLine = regexp.MustCompile(`(?m)^[ \t]*#.*$`)
	// objectStart finds a brace before a key, whose quotes may be escaped for a shell.
	objectStart = regexp.MustCompile(`\{(?:\s|\\\n|//.*\n)*(\\?)"[\w.-]+\\?"\s*:`)
	// hereDocument finds one whose delimiter is not quoted, so that the shell resolves its escapes.
	hereDocument = regexp.MustCompile(`<<-? *\w[^\n]*\n\s*\z`)
	shellEscapes = strings.NewReplacer(`\$`, "$", `\\`, `\`)
	doubleQuoted = regexp.MustCompile(`(?s)\A(?:[^"\\]|\\.)*`)
	quoteEscapes = strings.NewReplacer(`\$`, "$", `\\`, `\`, `\"`, `"`)
	// spliced finds a variable for which single quotes are closed and opened again.
	spliced     = regexp.MustCompile(`'"?\$\{?([A-Za-z_]\w*(?::-[^{}]*)?)\}?"?'`)
	apostrophes = strings.NewReplacer(`'\''`, "'", `'"'"'`, "'")
	// block finds the content of a code fence, or of a here-document with a usual delimiter.
	block = regexp.MustCompile("(?ms)(?:^ *```\\w*|<<-? *['\"]?(?:EO[A-Z]|END|YAML)\\b[^\\n]*)\\n(.*?)" +
		"^\\s*(?:```|EO[A-Z]|END|YAML)$")
)

// embedded parses the connectors that stand in other text: JSON objects, or else blocks in any format.
func embedded(text []byte) (trees []any, _ error) {
	text = commentLine.ReplaceAll(text, nil)
	for from := 0; ; {
		at := objectStart.FindSubmatchIndex(text[from:])
		if at == nil {
			break
		}
		start := from + at[0]
		object, length := unquotedObject(text[from:start], text[start:], at[3] > at[2])
		from = start + length
		if !bytes.Contains(object, []byte(classKey+`"`)) {
			continue
		}
		lines := bytes.Repeat([]byte("\n"), bytes.Count(text[:start], []byte("\n"))) // for the position of an error
		tree, err := parseJSON(slices.Concat(lines, object))
		trees = append(trees, tree)
		if err != nil {
			return nil, err
		} else if len(trees) > maxEmbedded {
			return nil, errTooManyEmbedded
		}
	}
	if len(trees) > 0 {
		return trees, nil
	}
	for _, m := range block.FindAllSubmatch(text, maxEmbedded) {
		if tree, structured, _ := parse(m[1]); structured {
			trees = append(trees, tree)
		}
	}
	return trees, nil
}

// unquotedObject returns the object at the start of text as a shell would pass it on, and its length in text.
func unquotedObject(before, text []byte, escaped bool) (_ []byte, length int) {
	var object string
	switch {
	case escaped:
		length = len(doubleQuoted.Find(text))
		object = quoteEscapes.Replace(string(text[:length]))
		object = object[:balanced([]byte(object))]
	case bytes.HasSuffix(bytes.TrimSpace(before), []byte("'")):
		length = balanced(text)
		object = spliced.ReplaceAllString(apostrophes.Replace(string(text[:length])), "$${$1}")
	default:
		length = balanced(text)
		object = string(text[:length])
		if hereDocument.Match(before) {
			object = shellEscapes.Replace(object)
		}
	}
	return []byte(strings.ReplaceAll(object, "\\\n", "\n")), length
}

// balanced returns the length of the JSON object or list at the start of text, or that of text if it does not end.
func balanced(text []byte) int {
	depth, quoted := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"' || c == '\n':
			quoted = !quoted && c == '"'
		case quoted:
		case bytes.HasPrefix(text[i:], []byte("//")):
			comment, _, _ := bytes.Cut(text[i:], []byte("\n"))
			i += len(comment)
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
			if depth == 0 {
				return i + 1
			}
		}
	}
	return len(text)
}
