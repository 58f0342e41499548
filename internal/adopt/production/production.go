// Package production defines the recommended setup. "init --production" applies it, check prints what a file lacks of
// it, and tests compare the checklist and deploy/ with it.
//
// Nothing in it changes a relay's name, its start or a record, so a running relay can adopt each setting.
package production

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/support/quote"
)

// Retention is how long the recommended cleanup keeps a published row.
const Retention = 24 * time.Hour

// The keys of the settings that need more than their line.
const (
	Cleanup = "tables.after_publish.action"
	Store   = "checkpoint.store"
)

// Setting is one part of the recommended setup.
type Setting struct {
	// Key identifies the setting. It is a key path without indexes.
	Key string
	// Section is the key path under which Lines belong, such as tables[1].after_publish.
	Section string
	// Table is the table or pattern that a Cleanup is for.
	Table config.TableName
	// Lines are YAML. What only the user knows is a placeholder in <>.
	Lines []string
	// Why says what the setting does.
	Why string
	// Apply changes the configuration that was given to Lacking. It is nil if a guess could keep the relay from running.
	Apply func()

	lacking bool
}

// Lacking returns the recommended settings that the configuration of one source does not have.
func Lacking(c *config.Config) []Setting {
	topics := c.Kafka.CreateTopics
	usesNetwork := slices.ContainsFunc(c.Source.Addresses, func(address string) bool { return !filepath.IsAbs(address) })

	all := append(cleanups(c), []Setting{{
		Key: "source.read_from", Section: "source", Lines: []string{"read_from: primary"},
		Why:     "needed with a standby; keeps both instances on one server",
		lacking: len(c.Source.Addresses) > 1 && c.Source.ReadFrom != config.ReadFromPrimary && !c.Source.Polls(),
		Apply:   func() { c.Source.ReadFrom = config.ReadFromPrimary },
	}, {
		Key: "source.position", Section: "source", Lines: []string{"position: gtid"},
		Why:     "follows a failover of MySQL; it needs gtid_mode=ON",
		lacking: c.Source.Position == config.PositionFile && !c.Source.Polls(),
	}, {
		Key: "source.tls.mode", Section: "source.tls", Lines: verifyingLines(c.Source.TLS),
		Why:     "verifies MySQL's certificate",
		lacking: usesNetwork && !verifies(c.Source.TLS),
	}, {
		Key: "kafka.tls.mode", Section: "kafka.tls", Lines: verifyingLines(c.Kafka.TLS),
		Why:     "verifies the brokers; use their TLS port",
		lacking: !verifies(c.Kafka.TLS),
	}, {
		Key: "kafka.create_topics.enabled", Section: "kafka.create_topics", Lines: []string{"enabled: false"},
		Why:     "keeps a typo in a row from creating a topic",
		lacking: topics.Enabled,
	}, {
		Key: "kafka.create_topics.by_broker", Section: "kafka.create_topics", Lines: []string{"by_broker: false"},
		Why:     "keeps a typo in a row from creating a topic",
		lacking: topics.ByBroker,
	}, {
		Key: Store, Section: "checkpoint", Lines: []string{"store: mysql"},
		Why:     "allows a standby instance",
		lacking: c.Checkpoint.Store == config.StoreFile,
		Apply:   func() { c.Checkpoint.Store = config.StoreMySQL },
	}}...)
	return slices.DeleteFunc(all, func(s Setting) bool { return !s.lacking })
}

// cleanups returns the delayed delete for the first rule of each table. Any other cleanup is a choice, and rules it out
// for the whole source. A mark never gets a retention, which would delete an old sender's history at once.
func cleanups(c *config.Config) (all []Setting) {
	retention := Retention
	for _, rule := range c.Tables {
		switch a := rule.AfterPublish; {
		case c.Source.Polls(), a.Action == config.ActionMark:
			return nil
		case a.Action == config.ActionDelete && a.Retention == 0:
			return nil
		case a.Action == config.ActionDelete:
			retention = a.Retention // the tables of a source need the same
		}
	}

	seen := map[config.TableName]bool{}
	for i, rule := range c.Tables {
		a := &c.Tables[i].AfterPublish
		all = append(all, Setting{
			Key: Cleanup, Section: fmt.Sprintf("tables[%d].after_publish", i), Table: rule.Table,
			Lines:   []string{"action: delete", "retention: " + quote.Duration(retention)},
			Why:     "deletes published rows; no worker may poll them",
			lacking: a.Action != config.ActionDelete && !seen[rule.Table],
			Apply:   func() { a.Action, a.Retention = config.ActionDelete, retention },
		})
		seen[rule.Table] = true
	}
	return all
}

func verifies(t config.TLS) bool {
	return t.Mode == config.TLSVerifyCA || t.Mode == config.TLSVerifyIdentity
}

func verifyingLines(t config.TLS) []string {
	lines := []string{"mode: " + config.TLSVerifyIdentity}
	if t.CA == "" && t.Truststore == "" {
		lines = append(lines, "ca: <file>")
	}
	return lines
}
