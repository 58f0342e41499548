package app

import (
	"crypto/sha256"
	"fmt"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/support/stable"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// These are the shares of limits.buffer for the rows of stalled topics.
const (
	overflowShare = 0.5   // for rows that do not fit into the spool; in addition to limits.buffer
	releaseShare  = 0.125 // for rows that are being released; part of the in-flight buffer
)

// isolationOptions returns the options with which the relay sets the rows of stalled topics aside.
func isolationOptions(cfg *config.Config) *relay.Isolation {
	// A Router serves only one goroutine, so this cannot be the pump's. RelayOptions has already compiled the same rules.
	second, _ := router.New(setup.Routes(cfg))
	return &relay.Isolation{
		Dir: setup.SpoolDir(cfg), Disk: int64(cfg.Limits.Spool) / 2,
		Memory: setup.Share(cfg, overflowShare), Window: setup.Share(cfg, releaseShare),
		Spool: int64(cfg.Limits.Spool), Rules: routingFingerprint(cfg), Encoder: setup.Encoder(cfg), Router: second,
		DeadLetterTopics: setup.PoisonTopics(cfg, func(config.Poison) bool { return true }),
	}
}

// routingFingerprint returns a hash of every setting that decides a row's topic or partition, or whether the row's
// failure is remembered. A checkpoint's account of a stall is valid only under the same fingerprint.
func routingFingerprint(cfg *config.Config) string {
	o := setup.Routes(cfg)
	for i, rule := range o.Rules {
		o.Rules[i] = rule.WithoutRunID()
	}
	text := stable.JSON([]any{
		o.Rules, o.Reserved, int64(cfg.Limits.Row), setup.WritesRows(setup.MarkRules(cfg)),
		cfg.Kafka.Delivery, cfg.Kafka.Partitioner,
	})
	return fmt.Sprintf("%.16x", sha256.Sum256(text))
}
