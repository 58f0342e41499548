package check

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/history"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/relay"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// checkAudit returns the findings of check about the audit. It does not repeat what the earlier items say of Kafka.
func checkAudit(ctx context.Context, cfg *config.Config, earlier []preflight.Item) []preflight.Item {
	if !cfg.Audit.Enabled {
		return nil
	}
	var results []checks.Result
	rows, err := history.AuditRows(ctx, cfg, *cfg)
	if err == nil {
		rows.Conn.Close()
		results, err = audit.Check(ctx, rows)
	}
	if err != nil {
		return []preflight.Item{areaAudit.item(checks.New(checks.Unknown, "coverage", "", relay.Sentence(err)))}
	}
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
			problem.Run(problem.Fix, "allow it with", setup.KafkaCommands(cfg).AllowTopic(topics[len(topics)-1], admin.Read)))
	case err != nil:
		return checks.New(checks.Unknown, name, "", relay.Sentence(err))
	default:
		return checks.New(checks.OK, name, "", fmt.Sprintf("the rules' existing topics can be read (%d)", len(topics)))
	}
}

// readableTopics makes the audit's requests for each topic that a rule can name. It returns those that it has tried.
func readableTopics(ctx context.Context, cfg *config.Config, rules *router.Router) (tried []string, err error) {
	err = onRuleTopics(ctx, cfg, rules.Topics(), func(ctx context.Context, c *kafkaread.Cluster, topics []string) error {
		for _, name := range topics {
			tried = append(tried, name)
			if err := c.CanRead(ctx, name); err != nil {
				return err
			}
		}
		return nil
	})
	return tried, err
}

// onRuleTopics calls work with the existing topics that some rules can name.
func onRuleTopics(
	ctx context.Context, cfg *config.Config, uses []router.TopicUse,
	work func(context.Context, *kafkaread.Cluster, []string) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, setup.ReadTimeout)
	defer cancel()
	cluster, err := kafkaread.Connect(ctx, cfg.Kafka.Brokers, setup.KafkaConn(cfg))
	if err != nil {
		return err
	}
	defer cluster.Close()

	topics, err := cluster.Topics()
	if err != nil {
		return err
	}
	return work(ctx, cluster, slices.DeleteFunc(topics, func(name string) bool {
		// A template without a prefix also matches the topics of other applications.
		named := func(u router.TopicUse) bool { return u.Matches(name) && (u.Topic != "" || !u.Matches("~"+name)) }
		return !slices.ContainsFunc(uses, named)
	}))
}

func kafkaFailed(i preflight.Item) bool {
	return i.ID.Part == checks.Kafka && i.State == preflight.Failed
}
