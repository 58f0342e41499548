package fromdebezium

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/magiconair/properties"
	"github.com/tailscale/hujson"
	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/support/textfile"
)

// settings are the flat keys and trimmed values of a connector or worker.
type settings map[string]string

// keys lists the keys that begin with prefix, sorted.
func (s settings) keys(prefix string) []string {
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(s)), func(key string) bool { return !hasPrefix(key, prefix) })
	slices.Sort(keys)
	return keys
}

// first returns the first of the keys that has a value, or else the first.
func (s settings) first(keys ...string) string {
	return keys[max(slices.IndexFunc(keys, func(key string) bool { return s[key] != "" }), 0)]
}

// copyFrom copies the settings that begin with from, and replaces that prefix with to.
func (s settings) copyFrom(other settings, from, to string) {
	for key, value := range other {
		if rest, found := strings.CutPrefix(key, from); found {
			s[to+rest] = value
		}
	}
}

// split cuts a comma-separated list.
func split(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			items = append(items, item)
		}
	}
	return items
}

const (
	maxSettings = 2000
	maxValue    = 256 << 10
	maxBrackets = 10_000
)

var (
	jsonStart = regexp.MustCompile(`\A\s*[\[{/]`)
	yamlStart = regexp.MustCompile(`(?m)^(---|(apiVersion|kind):|(config|spec|services):\s*$|[\w.]+: +["'])`)
	variable  = regexp.MustCompile(`^[A-Z][A-Z0-9]*_[A-Z0-9_]+$`)
	exported  = regexp.MustCompile(`(?m)^export +`)
	codeFence = regexp.MustCompile("(?m)^```\\w*$")
	lineEnds  = strings.NewReplacer("\r\n", "\n", "\r", "\n")
	// assigned finds the value of a variable, without its quotes and its comment.
	assigned = regexp.MustCompile(`(?s)^(?:"(.*?)"|'(.*?)'|(.*?))(?:[\s\pZ]+#.*|[\s\pZ]*)$`)
	// position is the only part of a parser's error that is shown. The rest may quote a password.
	position = regexp.MustCompile(`(?i)line \d+(, column \d+)?`)
)

// plainText returns a file as UTF-8 with Unix line ends.
func plainText(file []byte) ([]byte, error) {
	if len(file) > textfile.Limit {
		return nil, fmt.Errorf("the file is larger than the limit of %d MiB", textfile.Limit>>20)
	}
	text, err := textfile.Decode(file)
	if err != nil {
		return nil, fmt.Errorf("the file %w", err)
	}
	return []byte(lineEnds.Replace(string(text))), nil
}

// parse reads JSON with comments, YAML documents or Java properties into maps, lists and strings. Almost any text is
// valid as properties, so structured reports whether it was one of the others.
func parse(text []byte) (tree any, structured bool, err error) {
	text = codeFence.ReplaceAll(text, nil)
	switch {
	case len(bytes.TrimSpace(text)) == 0:
		err = errors.New("the file is empty")
	case jsonStart.Match(text):
		tree, err = parseJSON(text)
	case yamlStart.Match(text):
		tree, err = parseYAML(text)
	case !bytes.ContainsAny(text, "=:"):
		err = errors.New("line 1 is neither JSON nor key=value")
	default:
		tree, err = parseProperties(text)
		return tree, false, err
	}
	return tree, err == nil, err
}

func syntaxError(format string, err error) error {
	return fmt.Errorf("the file is not %s: check %s", format, cmp.Or(position.FindString(err.Error()), "its syntax"))
}

func parseJSON(text []byte) (tree any, err error) {
	if text, err = standardJSON(text); err != nil {
		return nil, fmt.Errorf("the file %w", err)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&tree)
	return tree, err
}

// standardJSON drops comments and trailing commas. Its errors lack their subject.
func standardJSON(text []byte) ([]byte, error) {
	if bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > maxBrackets { // the parser is recursive
		return nil, fmt.Errorf("has more than %d objects and lists", maxBrackets)
	}
	if !utf8.Valid(text) {
		return nil, errors.New("is neither UTF-8 nor UTF-16")
	}
	text, err := hujson.Standardize(slices.Concat(text, []byte("\n")))
	if err != nil {
		return nil, fmt.Errorf("is not a JSON object: check %s", position.FindString(err.Error()))
	}
	return text, nil
}

func parseYAML(text []byte) (any, error) {
	var documents []any
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var node yaml.Node
		var document any
		switch err := decoder.Decode(&node); {
		case errors.Is(err, io.EOF):
			return documents, nil
		case err != nil:
			return nil, syntaxError("plain YAML, indented with spaces", err)
		case !keepText(&node):
			return nil, errTooMany
		}
		if err := node.Decode(&document); err != nil {
			return nil, syntaxError("plain YAML, indented with spaces", err)
		}
		documents = append(documents, document)
	}
}

var errTooMany = fmt.Errorf("the file has more than %d settings", maxSettings)

// keepText stops YAML from reading 0123 as a number. It returns false if a node has too many children.
func keepText(n *yaml.Node) bool {
	if n.Kind == yaml.ScalarNode && n.Tag != "!!null" && n.Tag != "!!merge" {
		n.Tag = "!!str"
	}
	return len(n.Content) <= 2*maxSettings && !slices.ContainsFunc(n.Content, func(n *yaml.Node) bool {
		return !keepText(n)
	})
}

func parseProperties(text []byte) (any, error) {
	loader := properties.Loader{Encoding: properties.UTF8, DisableExpansion: true}
	if !utf8.Valid(text) {
		loader.Encoding = properties.ISO_8859_1
	}
	p, err := loader.LoadBytes(append(exported.ReplaceAll(text, nil), "\n\n"...))
	if err != nil {
		return nil, syntaxError("valid properties", err)
	}
	tree := map[string]any{}
	for key, value := range p.Map() {
		if variable.MatchString(key) {
			value = assigned.ReplaceAllString(value, "$1$2$3")
		}
		tree[key] = value
	}
	return tree, nil
}

// settingName turns a variable of the container images, such as CONNECT_KEY_CONVERTER, into its setting.
func settingName(key string) string {
	key = strings.TrimSpace(key)
	if variable.MatchString(key) {
		return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(key, "CONNECT_"), "_", "."))
	}
	return key
}

// flatten returns the settings in an object.
func flatten(object map[string]any) (settings, error) {
	if len(object) > maxSettings {
		return nil, errTooMany
	}
	s := settings{}
	for _, key := range slices.Sorted(maps.Keys(object)) {
		switch value := object[key].(type) {
		case nil:
		case string, json.Number, bool:
			text := strings.TrimSpace(fmt.Sprint(value))
			if len(key)+len(text) > maxValue {
				return nil, fmt.Errorf("%.100s is longer than %d KiB", oneLine(key), maxValue>>10)
			}
			s[settingName(key)] = text
		default:
			return nil, fmt.Errorf("%.100s must be a single value", oneLine(key))
		}
	}
	return s, nil
}
