package config

import (
	"slices"
	"time"
)

// OnMissingRepair is the value of audit.on_missing with which the audit publishes the missing rows.
const OnMissingRepair = "repair"

// Audit makes the active relay read new rows back from Kafka.
type Audit struct {
	// Enabled is true by default. Config.Audits says whether the audit runs.
	Enabled bool `yaml:"enabled"`
	// Delay is the least age of a row when it is looked for, and so the time between two passes; 0 means 1m.
	Delay time.Duration `yaml:"delay,omitempty"`
	// OnMissing is alert (also if empty) or repair.
	OnMissing string `yaml:"on_missing,omitempty" oneof:"alert repair"`
}

// Audits reports whether a relay that publishes to Kafka runs the audit. With Sources, it reports whether any does.
//
// Unless the user has asked for it, the audit stays off if every table is polled with action: delete. Each row is then
// gone before the audit could read it, so the relay should not need Read on its topics.
func (c *Config) Audits() bool {
	if len(c.Sources) > 0 {
		return slices.ContainsFunc(c.Each(), (*Config).Audits)
	}

	keepsRows := func(t Table) bool { return t.AfterPublish.Action != ActionDelete }
	applies := !c.Source.Polls() || slices.ContainsFunc(c.Tables, keepsRows)
	return c.Audit.Enabled && applies || c.RequiresAudit()
}

// RequiresAudit reports whether the user has written out audit.enabled: true. The cleanup then keeps the rows of a
// table that the audit cannot cover. By default, it treats such a table as if the audit were off.
func (c *Config) RequiresAudit() bool {
	_, given := c.origins["audit.enabled"]
	return given && c.Audit.Enabled
}

func (c *collector) audit(a *Audit) {
	if _, given := c.origins["audit.delay"]; given {
		c.duration("audit.delay", a.Delay, time.Second, time.Hour)
	}
}
