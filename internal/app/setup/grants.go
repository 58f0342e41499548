package setup

import (
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

const tellsReplica = "to distinguish the primary from a replica on which read_only is not set"

// SourceGrants returns the privileges that reading, marking and deleting need on the source.
func SourceGrants(cfg *config.Config) (grants []preflight.Grant) {
	add := func(privileges, on, why string) {
		if g := (preflight.Grant{Privileges: privileges, On: on, Why: why}); !slices.Contains(grants, g) {
			grants = append(grants, g)
		}
	}
	rules := MarkRules(cfg)
	if !cfg.Source.Polls() {
		var tables []router.TableName
		for _, r := range rules {
			if name := router.TableName(r.Table); !slices.Contains(tables, name) {
				tables = append(tables, name)
			}
		}
		grants = preflight.SourceGrants(tables)
		if slices.ContainsFunc(cfg.Source.Addresses, isRDS) {
			add("SELECT", servercheck.RDSConfiguration,
				"to read the binlog retention of RDS, which keeps no binlogs by default")
		}
	} else if len(cfg.Source.Addresses) > 1 {
		add("REPLICATION CLIENT", "*.*", tellsReplica)
	}
	for _, r := range rules {
		for _, g := range writeGrants(cfg, r.Table, r.Policy) {
			add(g.Privileges, g.On, g.Why)
		}
	}
	return grants
}

// writeGrants returns the privileges that polling, marking and deleting need for a table or a pattern.
func writeGrants(cfg *config.Config, name catalog.TableName, policy outbox.Policy) (grants []preflight.Grant) {
	add := func(privileges, on, why string) {
		grants = append(grants, preflight.Grant{Privileges: privileges, On: on, Why: why})
	}
	table := servercheck.Table(name).GrantTarget()
	switch {
	case cfg.Source.Polls():
		add("SELECT, UPDATE", table, "to poll, claim and mark rows")
	case policy.Action == outbox.None:
		return nil
	default:
		add("UPDATE", table, "to mark rows as published or failed (after_publish)")
	}
	if policy.Deletes() {
		add("DELETE", table, "to delete published rows (after_publish)")
	}
	if archive, ok := policy.ArchiveOf(name); ok {
		add("INSERT", servercheck.Table(archive).GrantTarget(), "to archive published rows (after_publish.archive)")
		if policy.ArchiveRetention > 0 {
			add("SELECT, DELETE", servercheck.Table(archive).GrantTarget(),
				"to delete archived rows (after_publish.archive_retention)")
		}
	}
	if policy.MinimalRowImage {
		add("SESSION_VARIABLES_ADMIN", "*.*", "for after_publish.minimal_row_image; MySQL 5.7 needs SUPER instead, "+
			"and the administrator of Cloud SQL cannot grant it")
	}
	return grants
}

// OptionalGrant reports whether a privilege serves only what the relay can do without, and may be one that the
// administrator of a managed server cannot give.
func OptionalGrant(g preflight.Grant) bool {
	return g.On == servercheck.RDSConfiguration ||
		slices.Contains([]string{"XA_RECOVER_ADMIN", "SESSION_VARIABLES_ADMIN", "BINLOG ADMIN"}, g.Privileges)
}

// isRDS reports whether an address is an endpoint of RDS or Aurora. Behind another name, check prints the grant.
func isRDS(address string) bool {
	address = strings.ToLower(address)
	return strings.Contains(address, ".rds.") && strings.Contains(address, ".amazonaws.com")
}

// SourceConnections estimates the most connections that a relay and one standby hold on the source at once.
func SourceConnections(cfg *config.Config) int {
	const (
		reading      = 5 // the lease, the dump or the claims, the server checks, and lookups
		standby      = 2
		secondReader = 4 // its dump, its server checks, and its work on the tables
		store        = 2 // one for each instance
	)
	need := reading + standby
	if cfg.Audits() {
		need += secondReader
	}
	if slices.ContainsFunc(MarkRules(cfg), func(r outbox.Rule) bool { return r.Policy.Action != outbox.None }) {
		need += secondReader
	}
	if cfg.Checkpoint.Store == config.StoreMySQL && len(cfg.Checkpoint.Addresses) == 0 {
		need += store
	}
	return need
}

var minimalImageOnMariaDB = preflight.Grant{
	Privileges: "BINLOG ADMIN", On: "*.*", Why: "on MariaDB, for after_publish.minimal_row_image",
}

// MariaDBGrants returns the privileges that only MariaDB has, and needs besides SourceGrants.
func MariaDBGrants(cfg *config.Config) (grants []preflight.Grant) {
	add := func(privileges, why string) {
		grants = append(grants, preflight.Grant{Privileges: privileges, On: "*.*", Why: "on MariaDB, " + why})
	}
	if !cfg.Source.Polls() {
		add("SLAVE MONITOR", "to see replication filters, stopped replication and replica delay")
	} else if len(cfg.Source.Addresses) > 1 {
		add("SLAVE MONITOR", tellsReplica)
	}
	if slices.ContainsFunc(MarkRules(cfg), func(r outbox.Rule) bool { return r.Policy.MinimalRowImage }) {
		grants = append(grants, minimalImageOnMariaDB)
	}
	return grants
}
