package app

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// Shares of limits.buffer for the rows of stalled topics: those that the spool cannot take, which come on top of it,
// and those that are being released, which are part of windowShare.
const (
	overflowShare = 0.5
	releaseShare  = 0.125
)

func isolationOptions(cfg *config.Config) *relay.Isolation {
	second, _ := router.New(setup.Routes(cfg)) // the first has compiled
	return &relay.Isolation{
		Limits: hold.Limits{
			Dir: setup.SpoolDir(cfg), Disk: int64(cfg.Limits.Spool) / 2,
			Memory: setup.Share(cfg, overflowShare), Window: setup.Share(cfg, releaseShare),
		},
		Spool: int64(cfg.Limits.Spool), Rules: routingFingerprint(cfg), Encoder: setup.Encoder(cfg), Router: second,
		DeadLetterTopics: setup.PoisonTopics(cfg, func(config.Poison) bool { return true }),
	}
}

// routingFingerprint changes with anything that decides a row's topic or partition, or whether its failure is remembered.
func routingFingerprint(cfg *config.Config) string {
	o := setup.Routes(cfg)
	for _, rule := range o.Rules {
		if rule.Debezium != nil {
			rule.Debezium.RunID = ""
		}
	}
	b, _ := json.Marshal([]any{
		o.Rules, o.Reserved, int64(cfg.Limits.Row), setup.WritesRows(setup.MarkRules(cfg)),
		cfg.Kafka.Delivery, cfg.Kafka.Partitioner,
	})
	return fmt.Sprintf("%.16x", sha256.Sum256(b))
}
