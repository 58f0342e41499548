package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// checkAudit returns the findings of check about the audit. It does not repeat what the earlier items say of Kafka.
func checkAudit(ctx context.Context, cfg *config.Config, earlier []preflight.Item) []preflight.Item {
	if !cfg.Audits() {
		return nil
	}
	var results []checks.Result
	rows, err := inspect.AuditRows(ctx, cfg, *cfg)
	if err == nil {
		rows.Conn.Close()
		results, err = audit.Check(ctx, rows)
	}
	switch {
	case err != nil && slices.ContainsFunc(earlier, failed): // that is the likely cause
		return []preflight.Item{areaAudit.item(checks.New(checks.Unknown, checks.Coverage, "", status.Sentence(err)))}
	case err != nil:
		return []preflight.Item{areaAudit.item(unreadable(cfg, checks.Coverage, err))}
	}

	if slices.ContainsFunc(earlier, kafkaFailed) {
		reading := checks.New(checks.Unknown, "reading", "", "not checked until the Kafka checks pass")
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
			problem.Run(problem.Fix, "grant Read access with", setup.KafkaCommands(cfg).AllowTopic(topics[len(topics)-1],
				admin.Read)))
	case errors.Is(err, errManyTopics):
		return checks.New(checks.Unknown, name, "", status.Sentence(err))
	case err != nil:
		return unreadable(cfg, name, err)
	default:
		return checks.New(checks.OK, name, "", fmt.Sprintf("the audit can read the rules' existing topics (%d checked)",
			len(topics)))
	}
}

// unreadable returns the result for something that the audit cannot read. That is a failure if a cleanup waits for it.
func unreadable(cfg *config.Config, name string, err error) checks.Result {
	waits := func(r outbox.Rule) bool { return r.Policy.Swept || r.Policy.Retention > 0 }
	if !slices.ContainsFunc(setup.MarkRules(cfg), waits) {
		return checks.New(checks.Unknown, name, "", status.Sentence(err))
	}

	return checks.New(checks.Failed, name, "",
		"no row would be deleted, because after_publish waits for the audit, which cannot read: "+status.Sentence(err),
		problem.Do("correct that error, or set audit.enabled to false to delete rows without verifying their delivery"))
}

var errManyTopics = errors.New("the check ran out of time before it had tried every topic")

// readableTopics makes the audit's requests for each topic that a rule can name. It returns those that it has tried.
func readableTopics(ctx context.Context, cfg *config.Config, rules *router.Router) (tried []string, err error) {
	err = onRuleTopics(ctx, cfg, rules.Topics(), func(ctx context.Context, c *kafkaread.Cluster, topics []string) error {
		for _, name := range topics {
			tried = append(tried, name)
			began := time.Now()

			switch err := c.CanRead(ctx, name); {
			case err == nil:
			case ctx.Err() == nil:
				return err
			case time.Since(began) < setup.ReadTimeout/2: // the others have taken most of the time
				return errManyTopics
			default:
				return fmt.Errorf("topic %s: the requests kept failing for %s", name, quote.Span(time.Since(began)))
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

func failed(i preflight.Item) bool { return i.State == preflight.Failed }

func kafkaFailed(i preflight.Item) bool { return i.ID.Part == checks.Kafka && failed(i) }
