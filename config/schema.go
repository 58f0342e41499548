package config

import (
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/agnivade/levenshtein"
)

// The structs of config.go are the schema: key names and choices come from
// their tags, the kind of a value from its Go type.

// field is one key of a section.
type field struct {
	name   string
	index  []int
	typ    reflect.Type
	choice []string
}

var (
	textType     = reflect.TypeFor[encoding.TextUnmarshaler]()
	durationType = reflect.TypeFor[time.Duration]()
)

// fieldsOf lists the keys of a section in the order of its struct.
func fieldsOf(t reflect.Type) []field {
	var all []field
	for f := range t.Fields() {
		name, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		switch {
		case !f.IsExported() || name == "-":
		case option == "inline":
			for _, in := range fieldsOf(f.Type) {
				in.index = append([]int{f.Index[0]}, in.index...)
				all = append(all, in)
			}
		default:
			all = append(all, field{name: name, index: f.Index, typ: f.Type, choice: strings.Fields(f.Tag.Get("oneof"))})
		}
	}
	return all
}

func fieldNamed(t reflect.Type, name string) (field, bool) {
	for _, f := range fieldsOf(t) {
		if f.name == name {
			return f, true
		}
	}
	return field{}, false
}

// isSection reports whether a value of t is written as a mapping of known keys.
func isSection(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && !reflect.PointerTo(t).Implements(textType)
}

// isSectionList reports whether a value of t is a list of sections.
func isSectionList(t reflect.Type) bool { return t.Kind() == reflect.Slice && isSection(t.Elem()) }

// isList reports whether a value of t is a list of scalars.
func isList(t reflect.Type) bool { return t.Kind() == reflect.Slice && !isSection(t.Elem()) }

func join(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// otherNames are what people call keys elsewhere.
var otherNames = map[string]string{
	"port": "address", "host": "address", "hostname": "address", "addr": "address", "url": "address", "dsn": "address",
	"listen": "address", "username": "user", "pass": "password", "passwd": "password", "secret": "password",
	"servers": "brokers", "bootstrap": "brokers", "bootstrap_servers": "brokers", "gtid": "start",
	"file": "path", "dir": "path", "batch_linger": "linger", "dead_letter_topic": "topic", "payload": "value",
	"mode": "policy", "mysql": "source", "database": "source", "outbox": "tables", "rules": "tables", "logging": "log",
	"client_id": "user", "client_secret": "password", "oauth": "token_url", "audience": "token_parameters",
	"region": "aws", "pkcs12": "keystore", "ssl": "tls",
}

// suggest returns a hint for a key that section t does not have, or "".
func suggest(t reflect.Type, name string) string {
	const longestKey = 64
	if len(name) > longestKey {
		return ""
	}
	if first, rest, dotted := strings.Cut(name, "."); dotted {
		if f, ok := fieldNamed(t, first); ok && isSection(f.typ) {
			return "indent " + shownKey(rest) + " under " + first
		}
	}
	plain := strings.ToLower(strings.NewReplacer("-", "_", " ", "_", ".", "_").Replace(name))
	best, bestDistance := "", len(plain)/3+2
	for _, f := range fieldsOf(t) {
		if d := levenshtein.ComputeDistance(plain, f.name); d < bestDistance {
			best, bestDistance = f.name, d
		}
		if otherNames[plain] == f.name && bestDistance > 1 {
			best, bestDistance = f.name, 1
		}
	}
	if t == reflect.TypeFor[Table]() && plain == "name" {
		best, bestDistance = "table", 1
	}

	// The exact name of a key in another section is better evidence than a distant resemblance to one in this section.
	places := placesOf(reflect.TypeFor[Config](), "", plain)
	const mostPlaces = 3
	switch {
	case best != "" && (bestDistance <= 1 || len(places) == 0 || len(places) > mostPlaces):
		return `did you mean "` + best + `"?`
	case slices.Contains(places, plain):
		return "this key belongs at the top level"
	case len(places) > 0:
		return "this key belongs in another section: " + strings.Join(places, " or ")
	}
	return ""
}

// placesOf returns the paths within section t at which a key with this name is valid.
func placesOf(t reflect.Type, path, name string) (places []string) {
	for _, f := range fieldsOf(t) {
		switch at := join(path, f.name); {
		case f.name == name:
			return []string{at}
		case isSection(f.typ):
			places = append(places, placesOf(f.typ, at, name)...)
		case f.name == "tables": // the other list, sources, only repeats the keys of source
			places = append(places, placesOf(f.typ.Elem(), at+"[0]", name)...)
		}
	}
	return places
}

// eachSection visits every struct of type T in c with its key path. It gives c its own lists of sections, so visit
// may change a shallow copy.
func (c *Config) eachSection[T any](visit func(path string, section *T)) {
	var walk func(v reflect.Value, path string)
	walk = func(v reflect.Value, path string) {
		switch section, found := v.Addr().Interface().(*T); {
		case found:
			visit(path, section)
		case isSectionList(v.Type()) && v.Len() > 0:
			v.Set(reflect.AppendSlice(reflect.Zero(v.Type()), v))
			for i := range v.Len() {
				walk(v.Index(i), fmt.Sprintf("%s[%d]", path, i))
			}
		case isSection(v.Type()):
			for f, value := range v.Fields() {
				if name, _, _ := strings.Cut(f.Tag.Get("yaml"), ","); f.IsExported() {
					walk(value, strings.TrimSuffix(join(path, name), "."))
				}
			}
		}
	}
	walk(reflect.ValueOf(c).Elem(), "")
}
