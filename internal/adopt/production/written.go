package production

import (
	"os"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"outbox-relay/config"
	"outbox-relay/internal/support/textfile"
)

// Written knows which keys the user has written. In a Config, an explicit false looks like the default.
type Written struct {
	cfg  *config.Config
	file any
}

// ReadWritten reads the file of a loaded configuration again, unless that is a pipe.
func ReadWritten(cfg *config.Config) Written {
	w := Written{cfg: cfg}
	if info, err := os.Stat(cfg.File); err == nil && info.Mode().IsRegular() {
		text, _ := textfile.ReadText(cfg.File) // Has falls back on the origins
		_ = yaml.Unmarshal(text, &w.file)
	}
	return w
}

// Has reports whether the file, the environment or --set has a key path, such as tables[0].after_publish.
func (w Written) Has(path string) bool {
	// A key that is not written has the origin of its section. So has one on the section's line, as in {enabled: false}.
	section, _ := cutLast(path)
	if w.cfg.Fault(path, "", "").Origin != w.cfg.Fault(section, "", "").Origin {
		return true
	}

	node := w.file
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return strings.ContainsRune(".[]", r) }) {
		keys, _ := node.(map[string]any)
		list, _ := node.([]any)
		node = keys[name]
		if i, err := strconv.Atoi(name); err == nil && i < len(list) {
			node = list[i]
		}
	}
	return node != nil
}

// Place fits lines into the nearest section that the file has, so that pasting them neither repeats a section nor
// replaces one. The top level is "".
func (w Written) Place(section string, lines []string) (string, []string) {
	for section != "" && !w.Has(section) {
		var name string
		section, name = cutLast(section)
		lines = []string{name + ": {" + strings.Join(lines, ", ") + "}"}
	}
	return section, lines
}

func cutLast(path string) (section, name string) {
	dot := strings.LastIndexByte(path, '.')
	return path[:max(dot, 0)], path[dot+1:]
}
