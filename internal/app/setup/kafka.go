package setup

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/router"
)

// clusters holds a *conn.Identity for each relay of the process. They outlive sessions, stores and reloads.
var clusters sync.Map

// ClusterOf returns the Kafka cluster that a relay's publishers and its checkpoint store write to.
func ClusterOf(cfg *config.Config) *conn.Identity {
	id, _ := clusters.LoadOrStore(cfg.Name+" "+strings.Join(cfg.Kafka.Brokers, ","), new(conn.Identity))
	return id.(*conn.Identity)
}

// KafkaConn returns the options of a connection to Kafka other than the publisher's.
func KafkaConn(cfg *config.Config) conn.Options {
	k := KafkaOptions(cfg)
	return conn.Options{ClientID: k.ClientID, TLS: k.TLS, SASL: k.SASL, Bootstrap: k.Brokers, Relay: k.Relay}
}

// KafkaOptions returns the publisher's options without callbacks.
func KafkaOptions(cfg *config.Config) publisher.Options {
	k, create := cfg.Kafka, cfg.Kafka.CreateTopics
	o := publisher.Options{
		Brokers: k.Brokers, ClientID: cmp.Or(k.ClientID, "outbox-relay-"+cfg.Name),
		SASL:        kafkaLogin(&k),
		Relay:       adminRelay(cfg),
		Compression: k.Compression, Partitioner: k.Partitioner, MaxRequestSize: int(k.MaxRequestSize),
		Idle: cfg.Source.Heartbeat, Window: Share(cfg, windowShare), TopicsLimit: cfg.Limits.Topics,
		CreateTopics: publisher.CreateTopics{
			Enabled: create.Enabled, ByBroker: create.ByBroker,
			Partitions: create.Partitions, ReplicationFactor: create.ReplicationFactor, Configs: create.Configs,
		},
	}
	if k.TLS.Mode != config.TLSDisabled && k.TLS.Mode != config.TLSPreferred { // a Kafka listener cannot negotiate TLS
		o.TLS = observedTLS(k.TLS, k.Brokers...)
	}
	o.Stamping = func(table string, rule int32) publisher.Stamping { return stampingOf(cfg, table, rule) }
	return o
}

// stampingOf decides whether the publisher may replace the timestamps of a rule's records. A timestamp that the user
// chose stays, whether it is a column or an explicit kafka.timestamp: commit.
func stampingOf(cfg *config.Config, table string, rule int32) publisher.Stamping {
	var rules []config.Table
	if rule != router.NoRule && int(rule) < len(cfg.Tables) {
		rules = cfg.Tables[rule : rule+1]
	} else { // a redriven record, or one of earlier rules, can be from any rule of its table
		name, _ := router.ParseTableName(table) // a damaged name matches no rule
		rules = RulesCovering(cfg, name, true)
	}

	switch {
	case slices.ContainsFunc(rules, hasTimestampColumn), cfg.Kafka.Timestamp == config.TimestampCommit:
		return publisher.KeepAll
	case cfg.Kafka.Timestamp == config.TimestampPublish:
		return publisher.RenewAll
	}
	return publisher.RenewOld
}

func hasTimestampColumn(t config.Table) bool { return t.Timestamp != "" || t.Debezium.Timestamp != "" }
