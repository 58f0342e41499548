package config

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// EnvPrefix begins the environment variables that set keys. Levels are divided
// by two underscores, since Kubernetes injects variables with one for every
// service, also for one called outbox-relay.
const EnvPrefix = "OUTBOX_RELAY__"

// fileVariable names the configuration file and is not a key.
const fileVariable = EnvPrefix + "CONFIG_FILE"

// fromEnv turns variables of the form NAME=value into nested maps.
func (c *collector) fromEnv(file map[string]any, env []string) map[string]any {
	root := map[string]any{}
	for _, one := range env {
		variable, value, _ := strings.Cut(one, "=")
		name, ok := strings.CutPrefix(variable, EnvPrefix)
		if right := respelled(variable); !ok && right != "" {
			c.warn("", "write "+right, "the environment variable "+variable+" is ignored")
		}
		if !ok || variable == fileVariable {
			continue
		}
		path := strings.ReplaceAll(strings.ToLower(name), "__", ".")
		c.override(root, file, path, value, "environment "+variable)
	}
	return root
}

// fromSets turns assignments of the form a.b=value into nested maps.
func (c *collector) fromSets(file map[string]any, sets []string) map[string]any {
	root := map[string]any{}
	for _, one := range sets {
		path, value, ok := strings.Cut(one, "=")
		if !ok {
			// What follows the key can be a secret behind a wrong sign.
			key := path[:len(path)-len(strings.TrimLeft(path, "abcdefghijklmnopqrstuvwxyz0123456789_.[]"))]
			c.found = append(c.found, Fault{
				Message: "has no equals sign", Origin: "--set " + key, Hint: "write --set key=value",
			})
			continue
		}
		c.override(root, file, shownKey(path), value, "--set "+shownKey(path))
	}
	return root
}

// respelled returns the known variable that differs at most in underscores and case, or "".
func respelled(variable string) string {
	name, ours := strings.CutPrefix(folded(variable), folded(EnvPrefix))
	if !ours {
		return ""
	}
	paths := map[string]string{"config": "config_file", "configfile": "config_file", "table": "tables", "tables": "tables"}
	rule := reflect.TypeFor[Table]()
	for _, k := range slices.Concat(Keys(), keysOf("tables", rule), keysOf("tables.0", rule)) {
		paths[folded(strings.ReplaceAll(k.Path, ".", ""))] = k.Path
	}
	if path, found := paths[name]; found {
		return EnvPrefix + strings.ToUpper(strings.ReplaceAll(path, ".", "__"))
	}
	return ""
}

var indexBrackets = strings.NewReplacer("[", ".", "]", "")

// override puts one value into root at path if the schema has a scalar or a list of scalars there. Merging replaces
// lists whole, so an element of a list of sections is changed in the file's layer.
func (c *collector) override(root, file map[string]any, path, value, from string) {
	fault := func(hint, message string) {
		c.found = append(c.found, Fault{Path: path, Message: message, Origin: from, Hint: hint})
	}
	names := strings.Split(indexBrackets.Replace(path), ".")
	if ruleSet.MatchString(path) && names[len(names)-1] == "tables" {
		names = append(names, "table")
	}
	for t, at := reflect.TypeFor[Config](), ""; ; {
		name := names[0]
		f, ok := fieldNamed(t, name)
		if !ok {
			hint := suggest(t, name)
			if right := respelled(strings.TrimPrefix(from, "environment ")); right != "" {
				hint = "write " + right
			}
			fault(hint, "unknown key")
			return
		}
		if at == "" && isSectionList(f.typ) {
			root = file
		}
		at = join(at, name)
		t = f.typ
		names = names[1:]
		switch {
		case t.Kind() == reflect.Map:
			fault("write it there", at+" can only be set in the file")
			return
		case isSectionList(t):
			list, _ := root[name].([]any)
			var i int
			if i, names, ok = cutIndex(names, len(list)); !ok {
				fault("choose an element by its number, from 0", at+" is a list")
				return
			}
			for len(list) <= i {
				list = append(list, map[string]any{})
			}
			root[name] = list
			root, t, at = list[i].(map[string]any), t.Elem(), fmt.Sprintf("%s[%d]", at, i)
		case isSection(t):
			if root[name] == nil {
				root[name] = map[string]any{}
			}
			root = root[name].(map[string]any)
		case len(names) > 0:
			fault("", at+" has no keys of its own")
			return
		default:
			maps.DeleteFunc(c.origins, func(written, _ string) bool { return below(written, at) }) // a replaced list
			c.origins[at], root[name] = from, overrideValue(f, value)
			return
		}
		if len(names) == 0 {
			fault("name one key of it", "is a section")
			return
		}
		if strings.Contains(at, "[") && c.origins[at] == "" { // validation asks which sections a rule has
			c.origins[at] = from
		}
	}
}

// cutIndex takes a list index from the front of names. It may be omitted unless the list has several elements.
func cutIndex(names []string, length int) (i int, rest []string, ok bool) {
	const maxAdded = 100
	if len(names) > 0 {
		if i, err := strconv.Atoi(names[0]); err == nil {
			return i, names[1:], i >= 0 && i < length+maxAdded
		}
	}
	return 0, names, length <= 1
}

func overrideValue(f field, value string) any {
	switch {
	case !isList(f.typ):
		return value
	case f.name == "address" && (strings.Contains(value, "://") || dsnForm.MatchString(value)):
		return []any{value} // its commas may be part of a password
	}
	return splitList(value)
}

// splitList cuts at commas and drops white space around elements. An element
// that holds a comma can only be written in the file.
func splitList(s string) []any {
	all := []any{}
	if s == "" {
		return all
	}
	for one := range strings.SplitSeq(s, ",") {
		all = append(all, strings.TrimSpace(one))
	}
	return all
}
