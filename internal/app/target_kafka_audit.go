package app

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/support/stable"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// audit returns the audit, or nil if it is off.
func (a assembly) audit() relay.Audit {
	cfg, flags := a.cfg, a.flags
	if !cfg.Audits() {
		return nil
	}

	own := inspect.ReaderConfig(cfg)
	own.Source.OnStatementWrite, own.Source.OnUnknownXA = config.PolicyIgnore, config.PolicySkip // such rows are unknown
	return &audit.Options{
		Delay: cmp.Or(cfg.Audit.Delay, setup.DefaultAuditDelay), Repair: cfg.Audit.OnMissing == config.OnMissingRepair,
		Rules: auditFingerprints(cfg), ReleasesUncovered: !cfg.RequiresAudit(),
		Deletes: slices.ContainsFunc(setup.MarkRules(cfg), func(r outbox.Rule) bool {
			return r.Policy.Retention > 0 || r.Policy.Action == outbox.Delete && !cfg.Source.Polls()
		}),
		OpenRows: func(ctx context.Context, retired rulehistory.Rules) (*outboxread.Reader, error) {
			wider, reader := inspect.WithRetiredTables(ctx, cfg, retired), *own
			reader.Tables = wider.Tables
			return inspect.AuditRows(ctx, wider, reader)
		},
		OpenKafka: func(ctx context.Context) (*kafkaread.Cluster, error) {
			return kafkaread.Connect(ctx, cfg.Kafka.Brokers, setup.KafkaConn(cfg))
		},
		NewVerifier: func(rows *outboxread.Reader, cluster *kafkaread.Cluster) *verify.Verifier {
			v := inspect.AuditVerifier(cfg, own, rows, cluster)
			if flags.Source != "" { // any GTID that this server lacks is another source's
				v.SharedIDs, v.OtherSources = true, func(context.Context) *gtid.Set { return nil }
			}
			return v
		},
		Logger: a.log, Grants: setup.DeniedGrants(cfg), Group: flags.Audits, Name: cfg.Name,
	}
}

// auditFingerprints identifies the rules of each table or pattern.
func auditFingerprints(cfg *config.Config) map[string]audit.Fingerprint {
	sum := func(before string, parts ...any) string {
		return fmt.Sprintf("%.6x", sha256.Sum256(stable.JSON(append(parts, before))))
	}
	all := map[string]audit.Fingerprint{}
	for i, r := range setup.Rules(cfg) {
		t := &cfg.Tables[i]
		r = r.WithoutRunID()
		route := r
		route.Value = ""
		route.Timestamp = ""
		route.TimeZone = ""
		route.Subject = ""
		route.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h router.HeaderRule) bool {
			return !inspect.CarriesID(h.Name, h.Value)
		})
		if len(route.Headers) == 0 {
			route.Headers = nil
		}
		f := all[setup.NameOf(t.Table)]
		all[setup.NameOf(t.Table)] = audit.Fingerprint{
			Route: sum(f.Route, route, t.Poison.Topic, patternsBefore(cfg, i)), Content: sum(f.Content, r, t.Schema),
		}
	}
	return all
}

// patternsBefore returns the patterns of the earlier rules that may take the rows of a rule.
func patternsBefore(cfg *config.Config, rule int) (patterns []string) {
	own := router.TableName{Schema: cfg.Tables[rule].Table.Schema, Name: cfg.Tables[rule].Table.Table}
	for _, t := range cfg.Tables[:rule] {
		name := router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}
		if name.IsPattern() && (own.IsPattern() || name.Covers(own, true)) {
			patterns = append(patterns, name.String())
		}
	}
	return patterns
}
