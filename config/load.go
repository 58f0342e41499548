package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/knadh/koanf/providers/confmap"
	"github.com/knadh/koanf/v2"
	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/support/textfile"
)

// DefaultFiles are the paths tried, in order, where no file is named.
var DefaultFiles = []string{"./outbox-relay.yaml", "/etc/outbox-relay/outbox-relay.yaml"}

// Options say what Load reads.
type Options struct {
	// File is the path of --config. If empty, OUTBOX_RELAY__CONFIG_FILE in
	// Env names the file, else the first of Search that exists is used.
	File string
	// Env are the environment's NAME=value pairs, as os.Environ gives them.
	Env []string
	// Sets are the key=value texts of --set; a later one wins.
	Sets []string
	// Search replaces DefaultFiles if it is not nil.
	Search []string
	// Check finds faults that need knowledge of other packages, such as
	// those of templates; may be nil. It gets a Config that may have other
	// faults, whose bad values are left at their defaults, and uses
	// Config.Fault. A fault about a value that has one already is dropped.
	Check func(*Config) []Fault
	// Warn receives what is accepted but probably not meant, also if Load fails; may be nil.
	Warn func(Fault)
	// WithoutKafka is for a run that publishes nothing. It makes kafka.brokers optional, unless the checkpoint is
	// stored in Kafka. No row is marked or deleted then, so poll mode also accepts the after_publish of binlog mode.
	WithoutKafka bool
}

// Load reads the layers in the order file, environment, flags and returns the
// checked result. Its error is always a *Faults with everything that is wrong.
// It reads one file of at most 4 MiB and does no other I/O. If the other layers name a table, no file is needed.
func Load(o Options) (*Config, error) { return load(o, nil) }

// load is Load. If only is not nil, it uses just the parts of the file that match.
func load(o Options, only *regexp.Regexp) (*Config, error) {
	c := &collector{origins: map[string]string{}, aliased: map[*yaml.Node]bool{}, env: map[string]string{}}
	for _, one := range o.Env {
		name, value, _ := strings.Cut(one, "=")
		c.env[name] = value
	}
	path, text := c.readFile(o)
	if only != nil {
		text = bytes.Join(only.FindAll(text, -1), []byte("\n"))
	}
	file := map[string]any{}
	maps.Copy(file, c.parseFile(text))
	if hasNoKeys := len(c.origins) == 0 && len(c.found) == 0; hasNoKeys && only == nil && !o.overridesRules() {
		c.add("", `write it with "outbox-relay init `+usualArguments+` > FILE", which leaves it empty if it fails`,
			"the file is empty")
	}
	// Each layer notes its origins over those of the layer before.
	layers := []map[string]any{file, c.fromEnv(file, o.Env), c.fromSets(file, o.Sets)}
	merged := koanf.New(".")
	for _, layer := range layers {
		if err := merged.Load(confmap.Provider(layer, ""), nil); err != nil {
			c.add("", "", "merging the layers: %v", err)
		}
	}
	cfg := Default()
	cfg.File, cfg.origins = path, c.origins
	c.shared = &cfg.Source // complete before the list that shares it
	tree := merged.Raw()
	c.normalize(tree, field{typ: reflect.TypeFor[Config]()}, "")
	c.section(reflect.ValueOf(cfg).Elem(), tree, "")
	c.complete(cfg, tree)
	c.completeTracing(&cfg.Tracing)
	if !c.unreadable() {
		c.completeAddresses(cfg)
		cfg.eachSection(c.stores)
		c.verifyGivenRoots(cfg)
		c.changesNoRows = o.WithoutKafka
		c.withoutKafka = o.WithoutKafka && cfg.Checkpoint.Store != StoreKafka
		c.validate(cfg)
		c.managed(cfg)
		c.foreign(cfg, o.Check)
	}
	if o.Warn != nil {
		for _, w := range c.warnings[:min(len(c.warnings), maxFaults)] {
			o.Warn(w)
		}
	}
	if err := c.err(path); err != nil {
		return nil, err
	}
	return cfg, nil
}

// foreign adds the faults that another package finds.
func (c *collector) foreign(cfg *Config, check func(*Config) []Fault) {
	if check == nil {
		return
	}
	for _, f := range check(cfg) {
		if !c.faulty(f.Path) {
			c.found = append(c.found, f)
		}
	}
}

// unreadable reports whether the file as a whole could not be read, in which
// case complaints about missing keys would only hide the reason.
func (c *collector) unreadable() bool {
	return len(c.found) > 0 && c.found[0].Path == "" && c.found[0].Origin == ""
}

// These match an environment variable and a --set that give a part of a rule.
var (
	ruleVariable = regexp.MustCompile(`^` + EnvPrefix + `(SOURCES__(\d+__)?)?TABLES`)
	ruleSet      = regexp.MustCompile(`^(sources[][.\d]+)?tables`)
)

// readFile finds and reads the file.
func (c *collector) readFile(o Options) (path string, text []byte) {
	candidates := o.Search
	if candidates == nil {
		candidates = DefaultFiles
	}
	named := cmp.Or(o.File, c.env[fileVariable])
	if named != "" {
		candidates = []string{named}
	}
	for _, path := range candidates {
		text, err := textfile.ReadText(path)
		switch {
		case err == nil:
			return path, text
		case errors.Is(err, textfile.ErrNotText):
			c.add("", "", "%v", err)
			return path, nil
		case errors.Is(err, fs.ErrNotExist) && named == "":
		case errors.Is(err, fs.ErrNotExist):
			c.add("", `correct the path, or write the file with "outbox-relay init `+usualArguments+` > FILE"`,
				"reading the file: %v", err)
			return path, nil
		default:
			c.add("", "pass a file that this user can read with --config", "reading the file: %v", err)
			return path, nil
		}
	}
	hint := fmt.Sprintf(`pass one with --config or %s, or write one with "outbox-relay init %s > outbox-relay.yaml"; `+
		"run and check also accept these arguments instead of a file", fileVariable, usualArguments)
	if anyHasPrefix(o.Env, EnvPrefix) {
		hint += "; to use only environment variables, also set " + EnvPrefix + "TABLES=schema.table"
	}
	for _, path := range candidates {
		misspelled := strings.TrimSuffix(path, ".yaml") + ".yml"
		if _, err := os.Stat(misspelled); err == nil {
			hint = fmt.Sprintf("rename %s to end in .yaml, or pass it with --config", misspelled)
			break
		}
	}
	if !o.overridesRules() {
		c.add("", hint, "no file found at %s", strings.Join(candidates, " or "))
	}
	return "", nil
}

// usualArguments are those of init and run, for the errors about a missing or empty file.
const usualArguments = "DATABASE.TABLE --mysql mysql://USER@HOST --brokers HOST:9092"

// overridesRules reports whether the environment or --set provides a rule, so that no file is needed.
func (o Options) overridesRules() bool {
	return slices.ContainsFunc(o.Env, ruleVariable.MatchString) || slices.ContainsFunc(o.Sets, ruleSet.MatchString)
}

func anyHasPrefix(list []string, prefix string) bool {
	return slices.ContainsFunc(list, func(s string) bool { return strings.HasPrefix(s, prefix) })
}

// complete fills in what depends on other values.
func (c *collector) complete(cfg *Config, tree map[string]any) {
	if len(cfg.Sources) == 0 {
		defer cfg.fillName()
	}
	c.completeRules(cfg.sharedRules(), tree, cfg.Poison)
	entries, _ := tree["sources"].([]any)
	for i := range cfg.Sources {
		entry, _ := entries[i].(map[string]any)
		c.completeRules(cfg.ownRules(i), entry, cfg.Poison)
	}
}
