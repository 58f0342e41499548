package setup

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/config"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/permission"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/router"
)

// ParkingOf returns nil if no policy parks keys.
func ParkingOf(cfg *config.Config) *publisher.Parking {
	topics := ParkingTopics(cfg)
	if len(topics) == 0 {
		return nil
	}
	return &publisher.Parking{
		Topic: func(rule int32) string {
			if p := PoisonOfRule(cfg, int(rule)); p.ParkKeys {
				return p.Topic
			}
			return ""
		},
		Topics: topics, Group: deadletter.Group(cfg.Name), Limit: cfg.Limits.ParkedKeys,
		Of: func(message *router.Record) (topic string, ok bool) {
			info, ok := deadletter.Parse(cfg.Name, message)
			return info.Topic, ok
		},
		Retryable: func(message *router.Record) (position string, publishable bool) {
			if info, _ := poison.ReadDeadLetter(message); strings.HasPrefix(info.Position, poll.PositionPrefix) {
				position = info.Position
			}
			_, err := poison.Redrive(message)
			return position, err == nil
		},
	}
}

// PoisonTopics returns the sorted, distinct topics of the matching poison settings. The top-level setting always
// counts: it applies to rows that no rule matches.
func PoisonTopics(cfg *config.Config, match func(config.Poison) bool) []string {
	var topics []string
	for rule := int(router.NoRule); rule < len(cfg.Tables); rule++ {
		if p := PoisonOfRule(cfg, rule); p.Topic != "" && match(p) {
			topics = append(topics, p.Topic)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// DeadLetterTopics returns the topics of the dead_letter policies.
func DeadLetterTopics(cfg *config.Config) []string {
	return PoisonTopics(cfg, func(p config.Poison) bool { return p.Policy == config.PolicyDeadLetter })
}

// ParkingTopics returns the dead-letter topics of the rules that park keys.
func ParkingTopics(cfg *config.Config) []string {
	return PoisonTopics(cfg, func(p config.Poison) bool { return p.ParkKeys })
}

// FindDeadLetterTopics returns the topics that may hold dead letters, at least one. Besides [DeadLetterTopics] these
// are the existing topics of other policies, which "skip --dead-letter" writes to. It may block for the network.
func FindDeadLetterTopics(ctx context.Context, cfg *config.Config) ([]string, error) {
	topics := PoisonTopics(cfg, func(config.Poison) bool { return true })
	if len(topics) > 1 {
		var err error
		if topics, err = UsedPoisonTopics(ctx, cfg); err != nil {
			return nil, err
		}
	}
	if len(topics) == 0 {
		topics = []string{cfg.Poison.Topic}
	}
	return topics, nil
}

// ExplainUnusedTopic returns err, which comes from reading a dead-letter topic. If the topic is missing or denied, and
// no policy writes to it, the result says so first, because the user probably needs neither the topic nor its ACLs.
func ExplainUnusedTopic(cfg *config.Config, topic string, err error) error {
	unavailable := permission.Lacked(err) || errors.Is(err, sarama.ErrUnknownTopicOrPartition)
	if !unavailable || slices.Contains(DeadLetterTopics(cfg), topic) {
		return err
	}
	return fmt.Errorf(`poison.policy does not send rows to topic %s, so there are no dead letters in it unless `+
		`"skip --dead-letter" or an earlier configuration has written some; %w`, topic, err)
}

// UsedPoisonTopics returns the topics of the dead_letter policies, and those of the others that exist.
func UsedPoisonTopics(ctx context.Context, cfg *config.Config) ([]string, error) {
	existing, err := publisher.ListTopics(ctx, KafkaOptions(cfg))
	if err != nil {
		return nil, err
	}
	return PoisonTopics(cfg, func(p config.Poison) bool {
		return p.Policy == config.PolicyDeadLetter || slices.Contains(existing, p.Topic)
	}), nil
}

// OpenDeadLetters opens the relay's dead letters in a topic.
func OpenDeadLetters(ctx context.Context, cfg *config.Config, topic string) (*redrive.Queue, error) {
	return redrive.Open(ctx, redrive.Options{
		Options: deadLetterOptions(cfg, topic), Kafka: KafkaOptions(cfg), Encoder: newRedriveEncoder(cfg),
	})
}

// DeadLetterProgress reads only their stored states.
func DeadLetterProgress(ctx context.Context, cfg *config.Config, topic string) (*deadletter.Progress, error) {
	return redrive.ReadProgress(ctx, redrive.Options{Options: deadLetterOptions(cfg, topic), Kafka: KafkaOptions(cfg)})
}

func deadLetterOptions(cfg *config.Config, topic string) deadletter.Options {
	return deadletter.Options{
		Relay: cfg.Name, Topic: topic, ParksKeys: slices.Contains(ParkingTopics(cfg), topic), IDHeaders: PlainIDHeaders(cfg),
	}
}

// PlainIDHeaders implements deadletter.Options.IDHeaders.
func PlainIDHeaders(cfg *config.Config) func(table string) []string {
	return func(table string) (names []string) {
		name, _ := router.ParseTableName(table) // no rule covers the zero value
		for _, rule := range RulesCovering(cfg, name, true) {
			// Unless the rule chooses the id of its CloudEvents, that id is the row's if the record has no RowIDHeader.
			choosesID := rule.CloudEvents.ID != "" || rule.Columns[router.RowIDHeader] != ""
			if rule.Preset == config.PresetCloudEvents && !choosesID {
				names = append(names, router.RowIDHeader, "ce_id")
			}
			for _, h := range append([]config.Header{{Name: "ce_id", Value: rule.CloudEvents.ID}}, rule.Headers...) {
				if strings.EqualFold(h.Value, "{id}") {
					names = append(names, h.Name)
				}
			}
		}
		return names
	}
}

// maxFailureDelay bounds the wait of redrive for the relay to mark the rows of its latest dead letters as failed.
const maxFailureDelay = 10 * time.Second

// MarkRedriven applies after_publish to the rows of the published dead letters. Without that setting it does nothing.
// It leaves some rows to DeleteVerified.
func MarkRedriven(ctx context.Context, cfg *config.Config, q *redrive.Queue) (redrive.MarkResult, error) {
	rules := MarkRules(cfg)
	if !WritesRows(rules) {
		return redrive.MarkResult{}, nil
	}
	rows := afterpublish.NewFailedRows(CommandMarking(cfg), cfg.Source.Polls())
	defer rows.Close()
	o := redrive.Outbox{
		Rows: rows, Routes: Routes(cfg), Encoder: Encoder(cfg),
		MarkDelay: min(cfg.Checkpoint.Interval+2*time.Second, maxFailureDelay),
	}
	o.Routes.FoldCase = cfg.Source.IgnoreTableCase
	if c, err := ReadCheckpoint(ctx, cfg); err == nil { // without the history, the rows of earlier rules stay failed
		for _, era := range Eras(cfg, c)[1:] {
			era.Routes.FoldCase = o.Routes.FoldCase
			if !reflect.DeepEqual(era.Routes.Rules, o.Routes.Rules) {
				o.Earlier = append(o.Earlier, era.Routes)
			}
		}
	}
	return q.MarkRows(ctx, o)
}
