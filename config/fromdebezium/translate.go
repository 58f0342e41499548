package fromdebezium

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/textfile"
)

// Loss is a setting without a counterpart, without which records or the connection differ.
type Loss struct {
	// Key is the setting, Text what is missed, in a sentence without a full stop.
	Key, Text string
}

// Input is what is known about a connector. Only Connector is required.
type Input struct {
	// Connector, Worker and Offset are the contents of files.
	Connector, Worker, Offset []byte
	// The converters state the worker's, as a class or by the relay's name for it. They override Worker.
	KeyConverter, ValueConverter, HeaderConverter string
}

// Result is a translation.
type Result struct {
	// YAML is the relay's configuration, with comments on what was left out.
	YAML []byte
	// Losses are sorted by key.
	Losses []Loss
	// Notes say what the user still has to supply or know.
	Notes []string
}

// Translate returns the relay's configuration. An error means that there is nothing to translate.
func (in Input) Translate() (Result, error) {
	t, err := newTranslator(in)
	if err != nil {
		return Result{}, err
	}
	routers, err := t.routers()
	if err != nil {
		return Result{}, err
	}
	var start *offset
	if in.Offset != nil {
		o, err := t.readOffset(in.Offset)
		if err != nil {
			return Result{}, err
		}
		start = &o
	}
	name, exactlyOnce := t.name(), t.exactlyOnce()
	t.line("# Translated from the configuration of a Debezium MySQL connector. See docs/adopt/debezium.md")
	t.line("# for the migration steps, and the comments at the end for what was left out.\n")
	t.set("name", name)
	t.source(start)
	t.rules(routers, in)
	t.kafka(exactlyOnce)
	t.line("\ncheckpoint:")
	if exactlyOnce {
		t.line("  store: kafka")
	} else {
		t.line("  # On a disk that outlives the relay, or store: mysql.")
		t.set("  path", "/var/lib/outbox-relay/"+name+".checkpoint")
	}
	t.rest()
	return t.result()
}

type translator struct {
	in     settings
	worker settings // nil if it is not known
	server bool     // the file is Debezium Server's
	used   map[string]bool
	out    strings.Builder
	// left and lost say why a setting was not translated, by its key.
	left, lost settings
	notes      []string
}

const classKey = "connector.class"

func newTranslator(in Input) (*translator, error) {
	file, err := readConnector(in.Connector)
	if err != nil {
		return nil, err
	}
	t := &translator{used: map[string]bool{}, left: settings{}, lost: settings{}}
	if t.in, err = file.connector(); err != nil {
		return nil, err
	}
	if t.worker, err = file.worker(in.Worker); err != nil {
		return nil, err
	}
	if t.in[serverSource+classKey] != "" {
		t.fromServer()
	}
	inherited := settings{producer + "bootstrap.servers": t.worker["bootstrap.servers"]}
	inherited.copyFrom(t.worker, "producer.", producer)
	maps.Copy(inherited, t.in)
	t.in = inherited
	switch class := t.get(classKey); class {
	case "io.debezium.connector.mysql.MySqlConnector", "MySqlConnector", "MySql":
	case "io.debezium.connector.mariadb.MariaDbConnector":
		t.lose(classKey, "the relay writes the MySQL connector's records, whose context headers and schemas differ")
	default:
		return nil, fmt.Errorf("connector.class is %.200q: only Debezium's MySQL connector can be translated", class)
	}
	return t, nil
}

var notInName = regexp.MustCompile(`[^A-Za-z0-9._-]+`)

func (t *translator) name() string {
	name := t.text(t.in.first("name", t.topicPrefixKey()))
	if strings.Contains(name, "${env:") {
		return name
	}
	const longest = 48
	valid := notInName.ReplaceAllString(name, "-")
	if len(valid) > longest || len(valid) < len(name) { // two connectors must not come to share a lease
		sum := fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(name)))
		valid = strings.TrimLeft(valid[:min(len(valid), longest-len(sum))]+sum, "-")
	}
	if valid != name {
		t.note("the connector's name is not valid for a relay, which is called " + valid)
	}
	return cmp.Or(valid, "outbox-relay")
}

func (t *translator) result() (Result, error) {
	r := Result{Notes: t.notes}
	for _, key := range t.lost.keys("") {
		r.Losses = append(r.Losses, Loss{key, t.lost[key]})
	}
	t.comments("NOT TRANSLATED, and missed", t.lost)
	t.comments("Left out, and not missed", t.left)
	if t.full() {
		return Result{}, fmt.Errorf("the translation is larger than the limit of %d MiB", textfile.Limit>>20)
	}
	r.YAML = []byte(t.out.String())
	return r, nil
}

func (t *translator) comments(heading string, reasons settings) {
	if len(reasons) > 0 {
		t.line("\n# %s:", heading)
	}
	for _, key := range reasons.keys("") {
		t.line("#   %s: %s", oneLine(key), oneLine(reasons[key]))
	}
}

func (t *translator) full() bool { return t.out.Len() > textfile.Limit }

func (t *translator) line(format string, args ...any) {
	if !t.full() {
		fmt.Fprintf(&t.out, format+"\n", args...)
	}
}

// set writes an indented key unless its value is empty.
func (t *translator) set(key, value string) {
	if value != "" && !t.full() {
		t.line("%s: %s", key, quote(value))
	}
}

// enabled reads a switch.
func (t *translator) enabled(key string, byDefault bool) bool {
	value := t.word(key)
	if !slices.Contains([]string{"", "true", "false"}, value) {
		t.lose(key, "it is neither true nor false")
	}
	return value == "true" || value == "" && byDefault
}

// lose records a loss. A setting's first reason is kept.
func (t *translator) lose(key, format string, args ...any) {
	t.used[key] = true
	if t.lost[key] == "" {
		t.lost[key] = fmt.Sprintf(format, args...)
	}
}

func (t *translator) leave(key, why string) { t.left[key], t.used[key] = why, true }

// skip drops the settings of something that is already a loss.
func (t *translator) skip(prefix string) {
	for _, key := range t.in.keys(prefix) {
		t.used[key] = true
	}
}

func (t *translator) note(text string) { t.notes = append(t.notes, text) }
