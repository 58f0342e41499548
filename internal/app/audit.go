package app

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

const defaultAuditDelay = time.Minute

// wireAudit sets Options.NewAuditor if the audit is on. Only a run that publishes to Kafka may call it.
func wireAudit(o *relay.Options, cfg *config.Config, f RunOptions) {
	if !cfg.Audit.Enabled {
		return
	}
	own := historyIdentity(cfg)
	own.Source.OnStatementWrite, own.Source.OnUnknownXA = config.PolicyIgnore, config.PolicySkip // such rows are unknown
	options := &audit.Options{
		Delay: cmp.Or(cfg.Audit.Delay, defaultAuditDelay), Repair: cfg.Audit.OnMissing == config.OnMissingRepair,
		Rules: fingerprints(cfg),
		Deletes: slices.ContainsFunc(MarkRules(cfg), func(r outbox.Rule) bool {
			return r.Policy.Retention > 0 || r.Policy.Action == outbox.Delete && !cfg.Source.Polls()
		}),
		OpenRows: func(ctx context.Context, retired rulehistory.Rules) (*outboxread.Reader, error) {
			wider, reader := withRetiredTables(ctx, cfg, retired), *own
			reader.Tables = wider.Tables
			return auditRows(ctx, wider, reader)
		},
		OpenKafka: func(ctx context.Context) (*kafkaread.Cluster, error) {
			return kafkaread.Connect(ctx, cfg.Kafka.Brokers, kafkaConn(cfg))
		},
		NewVerifier: func(rows *outboxread.Reader, cluster *kafkaread.Cluster) *verify.Verifier {
			h := History{cfg: cfg, own: own, rows: rows, cluster: cluster, progress: new(outboxread.Progress)}
			v := h.Verifier(nil)
			v.Rows = h.withoutRetiredRules(rows)
			if f.Source != "" { // any GTID that this server lacks is another source's
				v.SharedIDs, v.OtherSources = true, func(context.Context) *gtid.Set { return nil }
			}
			return v
		},
		Logger: o.Logger, Grants: deniedGrants(cfg),
	}
	o.NewAuditor = func(state json.RawMessage, hooks relay.AuditHooks) relay.Auditor {
		return audit.New(options, state, hooks)
	}
}

// auditRows returns a reader of the tables that opens the binlog as own says. Its connection ends with ctx.
func auditRows(ctx context.Context, cfg *config.Config, own config.Config) (*outboxread.Reader, error) {
	rows, err := connectedReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	own.Source.Addresses = []string{rows.Login.Address}
	rows = (&History{rows: rows}).withBinlog(own)
	rules, fold := MarkRules(cfg), rows.FoldCase || cfg.Source.IgnoreTableCase
	rows.Tables = slices.DeleteFunc(rows.Tables, func(t outboxread.Table) bool {
		return rules.LeavesOut(rows.RoutedName(t.Name), fold)
	})
	return rows, nil
}

// fingerprints identifies the rules of each table or pattern.
func fingerprints(cfg *config.Config) map[string]audit.Fingerprint {
	sum := func(before string, parts ...any) string {
		text, _ := json.Marshal(append(parts, before)) // they are plain values
		return fmt.Sprintf("%.6x", sha256.Sum256(text))
	}
	all := map[string]audit.Fingerprint{}
	for i, r := range Rules(cfg) {
		t := &cfg.Tables[i]
		if r.Debezium != nil {
			r.Debezium.RunID = ""
		}
		route := r
		route.Value = ""
		route.Timestamp = ""
		route.TimeZone = ""
		route.Subject = ""
		route.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h router.HeaderRule) bool {
			return !carriesID(h.Name, h.Value)
		})
		if len(route.Headers) == 0 {
			route.Headers = nil
		}
		f := all[nameOf(t.Table)]
		all[nameOf(t.Table)] = audit.Fingerprint{
			Route: sum(f.Route, route, t.Poison.Topic, patternsBefore(cfg, i)), Content: sum(f.Content, r, t.Schema),
			Matches: append(f.Matches, sum("", r.When, r.WhenNot)),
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

// checkAudit returns the findings of check about the audit. It does not repeat what the earlier items say of Kafka.
func checkAudit(ctx context.Context, cfg *config.Config, earlier []preflight.Item) []preflight.Item {
	if !cfg.Audit.Enabled {
		return nil
	}
	var results []checks.Result
	rows, err := auditRows(ctx, cfg, *cfg)
	if err == nil {
		rows.Conn.Close()
		results, err = audit.Check(ctx, rows)
	}
	if err != nil {
		return []preflight.Item{areaAudit.item(checks.New(checks.Unknown, "coverage", "", relay.Sentence(err)))}
	}
	kafkaFailed := func(i preflight.Item) bool { return i.ID.Part == checks.Kafka && i.State == preflight.Failed }
	if slices.ContainsFunc(earlier, kafkaFailed) {
		reading := checks.New(checks.Unknown, "reading", "", "not checked until the checks of Kafka pass")
		return areaAudit.items(append(results, reading))
	}
	return areaAudit.items(append(results, checkReading(ctx, cfg, rows.Router)))
}

// checkReading checks that the audit may read the rules' topics.
func checkReading(ctx context.Context, cfg *config.Config, rules *router.Router) checks.Result {
	const name = "reading"
	switch topics, err := readableTopics(ctx, cfg, rules); {
	case kafkaread.Denied(err) && len(topics) > 0:
		return checks.New(checks.Failed, name, "", err.Error(),
			problem.Run(problem.Fix, "allow it with", KafkaCommands(cfg).AllowTopic(topics[len(topics)-1], admin.Read)))
	case err != nil:
		return checks.New(checks.Unknown, name, "", relay.Sentence(err))
	default:
		return checks.New(checks.OK, name, "", fmt.Sprintf("the rules' existing topics can be read (%d)", len(topics)))
	}
}

// readableTopics makes the audit's requests for each topic that a rule can name. It returns those that it has tried.
func readableTopics(ctx context.Context, cfg *config.Config, rules *router.Router) (tried []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	cluster, err := kafkaread.Connect(ctx, cfg.Kafka.Brokers, kafkaConn(cfg))
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	topics, err := cluster.Topics()
	if err != nil {
		return nil, err
	}
	for _, name := range topics {
		// A template without a prefix also matches the topics of other applications.
		named := func(u router.TopicUse) bool { return u.Matches(name) && (u.Topic != "" || !u.Matches("~"+name)) }
		if slices.ContainsFunc(rules.Topics(), named) {
			tried = append(tried, name)
			if err := cluster.CanRead(ctx, name); err != nil {
				return tried, err
			}
		}
	}
	return tried, nil
}
