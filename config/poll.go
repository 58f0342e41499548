package config

import (
	"fmt"
	"slices"
	"time"
)

// The values of source.mode.
const (
	ModeBinlog = "binlog"
	ModePoll   = "poll"
)

// Polls reports whether rows are read with SELECT instead of from the binlog.
func (s *Source) Polls() bool { return s.Mode == ModePoll }

// DeclaredPrimary reports whether the user has set source.read_from to primary, which says that the application writes
// to a writable server even if it has a replication source. Poll mode alone does not say so.
func (c *Config) DeclaredPrimary() bool {
	return c.Source.ReadFrom == ReadFromPrimary && !c.impliedPrimary[""]
}

// implyPrimary keeps the leader lease of a polling relay off read-only servers.
func (c *Config) implyPrimary(name string, s *Source) {
	if !s.Polls() || s.ReadFrom == ReadFromPrimary {
		return
	}
	if c.impliedPrimary == nil {
		c.impliedPrimary = map[string]bool{}
	}
	s.ReadFrom, c.impliedPrimary[name] = ReadFromPrimary, true
}

// Polling is the timing of poll mode.
type Polling struct {
	// Interval is the time between two polls of an idle table; 0 means 250ms.
	Interval time.Duration `yaml:"interval"`
	// Lease is how long a claim lasts unless it is renewed; 0 means 30s.
	Lease time.Duration `yaml:"lease"`
}

// TablePolling names the columns that polling and the backlog metrics use. An empty name means the column that is
// called like the key, if the table has it; "none" means no column.
type TablePolling struct {
	// AvailableAt holds the time before which a row is not published.
	AvailableAt string `json:"AvailableAt" yaml:"available_at"`
	// CreatedAt holds the time from which a row's age is counted.
	CreatedAt string `json:"CreatedAt" yaml:"created_at"`
	// LockedBy and LockedUntil hold the owner and the end of a claim.
	LockedBy    string `json:"LockedBy" yaml:"locked_by"`
	LockedUntil string `json:"LockedUntil" yaml:"locked_until"`
	// Processing is the status of a claimed row; empty means PROCESSING.
	Processing string `json:"Processing" yaml:"processing"`
	// OrderBy names the column in whose order rows are published. Empty means the AUTO_INCREMENT column, or else
	// the creation time if the primary key is not a number, or else that key.
	OrderBy string `json:"OrderBy" yaml:"order_by"`
	// TimeZone is the IANA zone of the table's DATETIME values; empty means the server's.
	TimeZone string `json:"TimeZone" yaml:"time_zone"`
}

func (c *Config) polls() bool {
	return len(c.Sources) == 0 && c.Source.Polls() ||
		slices.ContainsFunc(c.Sources, func(s NamedSource) bool { return s.Polls() })
}

// polling checks the keys of poll mode outside the rules.
func (c *collector) polling(cfg *Config) {
	c.pollTiming(cfg.Source.Poll, "source.poll")
	polls := cfg.polls()
	cfg.implyPrimary("", &cfg.Source)
	for i, s := range cfg.Sources {
		cfg.implyPrimary(s.Name, &cfg.Sources[i].Source)
		if s.Poll != cfg.Source.Poll {
			c.pollTiming(s.Poll, fmt.Sprintf("sources[%d].poll", i))
		}
	}
	c.check(!polls || cfg.Kafka.Delivery != DeliveryExactlyOnce, "kafka.delivery",
		"use at-least-once, or source.mode: binlog",
		"poll mode cannot deliver exactly once, because marking a row is not part of the Kafka transaction")
}

// tablePolling checks the rules' keys of poll mode, and copies each table's from its first rule to the others.
func (c *collector) tablePolling(l ruleList) {
	firstRule := map[TableName]int{}
	for i := range l.rules {
		t, path := &l.rules[i], l.at(i)+".poll"
		c.check(!l.polls || c.changesNoRows || t.AfterPublish.Action != ActionNone, l.at(i)+".after_publish.action",
			"use mark or delete", "poll mode would publish the same rows for ever")
		_, err := time.LoadLocation(t.Poll.TimeZone)
		c.check(err == nil, path+".time_zone", "use a name such as UTC or Europe/Berlin",
			"%q is not a time zone", t.Poll.TimeZone)
		switch first, seen := firstRule[t.Table]; {
		case !seen:
			firstRule[t.Table] = i
			if t.Poll != (TablePolling{}) {
				c.notOverridden(l, i, path, func(other *Table) bool { return other.Poll == t.Poll })
			}
		case t.Poll == TablePolling{}:
			t.Poll = l.rules[first].Poll
		default:
			c.check(t.Poll == l.rules[first].Poll, path,
				"write it only under "+l.at(first)+", the table's first rule", "differs from that of another rule")
		}
	}
}

func (c *collector) pollTiming(p Polling, path string) {
	if p.Interval != 0 {
		c.duration(path+".interval", p.Interval, 10*time.Millisecond, time.Minute)
	}
	if p.Lease != 0 {
		c.duration(path+".lease", p.Lease, 3*time.Second, time.Hour)
	}
}
