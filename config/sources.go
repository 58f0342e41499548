package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// NamedSource is one of several MySQL servers, or groups of failover
// candidates, that one process reads. Keys that it does not give are those of
// Config.Source.
type NamedSource struct {
	// Name is the part of the relay's name that is its own: the relay of this
	// source is called <Config.Name>-<Name>.
	Name string `yaml:"name"`
	// RelayName replaces <Config.Name>-<Name>, so that the entry continues a relay that has run under another name.
	RelayName string `yaml:"relay_name,omitempty"`
	Source    `yaml:",inline"`
	// Tables replace Config.Tables for this source, unless they are nil.
	Tables []Table `yaml:"tables,omitempty"`
}

func (s NamedSource) sharesRules() bool { return s.Tables == nil }

// defaultSource is an entry of sources before its keys are read.
func defaultSource(shared Source, given any) NamedSource {
	keys, _ := given.(map[string]any)
	for _, key := range []string{"password", "password_file", "password_command"} {
		if _, own := keys[key]; own {
			shared.Password = Secret{}
		}
	}
	return NamedSource{Source: shared}
}

// Each gives the configuration of each relay of the process, in order: itself
// where there is one source. With Sources, each has the Name, the Source, the Tables, the
// checkpoint and the share of Limits.Buffer of its own; they share the rest.
func (c *Config) Each() []*Config {
	if len(c.Sources) == 0 {
		return []*Config{c}
	}
	var all []*Config
	continued, outboxTables := c.continued(), c.OutboxTables()
	for i, s := range c.Sources {
		one := c.relayOf(i, c.nameOf(s))
		one.outboxTables = outboxTables
		if s.RelayName == "" && !continued {
			one.former = c.relayOf(i, c.Name)
		}
		all = append(all, one)
	}
	return all
}

// BeforeSources returns what a result of Each would have been as the only source of its configuration. It is nil if
// there are no Sources, or if a RelayName settles whether this entry continues that relay.
func (c *Config) BeforeSources() *Config { return c.former }

// OutboxTables returns each table or pattern that has a rule anywhere in the configuration. For a result of Each, that
// includes the rules of the other sources. The caller must not modify the slice.
func (c *Config) OutboxTables() []TableName {
	if c.outboxTables != nil {
		return c.outboxTables
	}

	rules := slices.Clone(c.Tables)
	for _, s := range c.Sources {
		rules = append(rules, s.Tables...)
	}

	var names []TableName
	for _, rule := range rules {
		if !slices.Contains(names, rule.Table) {
			names = append(names, rule.Table)
		}
	}
	return names
}

// continued reports whether an entry continues the relay that c described before it had Sources.
func (c *Config) continued() bool {
	return slices.ContainsFunc(c.Sources, func(s NamedSource) bool { return s.RelayName == c.Name })
}

// relayOf returns the configuration of an entry's relay. Under c.Name it has the checkpoint of a single source.
func (c *Config) relayOf(entry int, name string) *Config {
	s := c.Sources[entry]
	one := *c
	one.Name = name
	one.Source = s.Source
	one.Sources = nil
	one.impliedPrimary = map[string]bool{"": c.impliedPrimary[s.Name]}
	one.Limits.Buffer /= Size(len(c.Sources))
	if !s.sharesRules() {
		one.Tables = s.Tables
		one.rulesPath = c.ownRules(entry).path
	}
	one.Tables = slices.Clone(one.Tables)
	if name != c.Name {
		one.Checkpoint.Path = withNamePlace(one.Checkpoint.Path)
		one.Checkpoint.Topic = withNamePlace(one.Checkpoint.Topic)
	}
	one.fillName()
	return &one
}

func withNamePlace(location string) string {
	if strings.Contains(location, namePlace) {
		return location
	}
	return location + "." + namePlace
}

func (c *Config) nameOf(s NamedSource) string { return cmp.Or(s.RelayName, c.Name+"-"+s.Name) }

// namePlace stands for the relay's name.
const namePlace = "{name}"

// fillName fills in what depends on the relay's name.
func (c *Config) fillName() {
	c.Checkpoint.Topic = strings.ReplaceAll(c.Checkpoint.Topic, namePlace, c.Name)
	c.Checkpoint.Path = strings.ReplaceAll(c.Checkpoint.Path, namePlace, c.Name)
	for i := range c.Tables {
		t := &c.Tables[i]
		if t.Preset == PresetDebezium && t.Debezium.TopicPrefix == "" {
			t.Debezium.TopicPrefix = c.Name
		}
		if t.Preset == PresetCloudEvents && t.CloudEvents.Source == "" && !t.Table.IsPattern() {
			t.CloudEvents.Source = eventSource(c.Name, t.Table)
		}
	}
}

// leastBuffer is the smallest share of limits.buffer that one of several
// sources works with.
const leastBuffer = 256 * KiB

func (c *collector) sources(cfg *Config) {
	if len(cfg.Sources) == 0 {
		c.source(&cfg.Source, "source")
		return
	}
	for _, of := range []struct {
		key   string
		given bool
	}{
		{"address", len(cfg.Source.Addresses) > 0}, {"server_id", cfg.Source.ServerID != 0},
		{"binlog_dir", cfg.Source.BinlogDir != ""},
	} {
		c.check(!of.given, "source."+of.key, "move it into an entry of sources, or drop sources", "belongs to one source, and with sources this section only holds what they share")
	}
	names := map[string]int{}
	for i := range cfg.Sources {
		s, path := &cfg.Sources[i], fmt.Sprintf("sources[%d]", i)
		if s.Name == "" {
			c.missing(path+".name", "a short name that stays, such as shard1: the checkpoint belongs to it")
		} else {
			name := cfg.Name + "-" + s.Name
			c.check(namePattern.MatchString(name), path+".name", "use A-Z a-z 0-9 . _ - and at most 48 with the relay's name and a dash before it",
				"%q is not a valid relay name", name)
			first, twice := names[s.Name]
			c.check(!twice, path+".name", "use a unique name", "sources[%d] is called %q too", first, s.Name)
			names[s.Name] = i
		}
		c.relayName(cfg, i)
		sameDir := slices.IndexFunc(cfg.Sources[:i], func(earlier NamedSource) bool {
			return s.BinlogDir != cfg.Source.BinlogDir && earlier.BinlogDir != "" &&
				filepath.Clean(earlier.BinlogDir) == filepath.Clean(s.BinlogDir)
		})
		c.check(sameDir < 0, path+".binlog_dir", "give each source a directory of its own",
			"is also that of sources[%d], whose files could be taken for this one's", sameDir)
		c.source(&s.Source, path)
	}
	n := Size(len(cfg.Sources))
	c.check(cfg.Limits.Buffer/n >= leastBuffer, "limits.buffer", fmt.Sprintf("set at least %s", leastBuffer*n), "is shared by %d sources, and %s is too little for each", n, cfg.Limits.Buffer/n)
	// A topic without the name may hold the checkpoint of a single source, so the entries must say whose that is.
	settled := cfg.continued() || !slices.ContainsFunc(cfg.Sources, func(s NamedSource) bool { return s.RelayName == "" })
	c.check(cfg.Checkpoint.Store != StoreKafka || strings.Contains(cfg.Checkpoint.Topic, namePlace) || settled,
		"checkpoint.topic", "write "+namePlace+" in it if this relay is new; if it has run with one source, keep the "+
			"topic and add relay_name: "+cfg.Name+" to that source's entry", "would be shared by several relays")
}

// relayName checks the relay_name of an entry. --source takes both kinds of name, so it must differ from all others.
func (c *collector) relayName(cfg *Config, entry int) {
	name, path := cfg.Sources[entry].RelayName, fmt.Sprintf("sources[%d].relay_name", entry)
	if name == "" {
		return
	}
	c.check(namePattern.MatchString(name), path, "use 1 to 48 of A-Z a-z 0-9 . _ -", "%q is not a valid relay name", name)
	for i, other := range cfg.Sources {
		taken := other.Name == name || strings.EqualFold(cfg.nameOf(other), name) // MySQL's lock names ignore case
		c.check(i == entry || !taken, path, "only one entry can continue a relay", "sources[%d] is called %q too", i, name)
	}
}
