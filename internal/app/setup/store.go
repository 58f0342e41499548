package setup

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/checkpoint/mysqlstore"
	"outbox-relay/config"
	"outbox-relay/router"
)

// OpenStore opens the checkpoint store that is configured. checkpoint.ErrHeld means that another process has it.
func OpenStore(cfg *config.Config, log *slog.Logger) (checkpoint.Store, error) {
	switch cfg.Checkpoint.Store {
	case config.StoreMySQL:
		return mysqlstore.Open(MySQLOptions(cfg))
	case config.StoreKafka:
		o := kafkaStoreOptions(cfg, log)
		o.Conn.Cluster = ClusterOf(cfg) // the one that the relay's publishers use
		return kafkastore.Open(o)
	}
	return filestore.Open(filestore.Options{Path: cfg.Checkpoint.Path, Name: cfg.Name, Layer: Layer, Backup: true})
}

// ReadTimeout bounds one request of a lookup.
const ReadTimeout = 15 * time.Second

// ReadCheckpoint looks at the checkpoint whether or not a relay runs. Its errors are those of checkpoint.Store.Load.
func ReadCheckpoint(ctx context.Context, cfg *config.Config) (*checkpoint.Checkpoint, error) {
	switch cfg.Checkpoint.Store {
	case config.StoreFile:
		return filestore.Read(cfg.Checkpoint.Path, cfg.Name)
	case config.StoreKafka:
		return kafkastore.Read(ctx, *CheckpointTopic(cfg))
	}
	s, err := mysqlstore.Open(MySQLOptions(cfg))
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return s.Load(ctx)
}

// ProbeCheckpoint returns the write-access check of the MySQL store, and nil for the other stores.
func ProbeCheckpoint(cfg *config.Config) func(context.Context) error {
	if cfg.Checkpoint.Store != config.StoreMySQL {
		return nil
	}
	return func(ctx context.Context) error {
		s, err := mysqlstore.Open(MySQLOptions(cfg))
		if err != nil {
			return err
		}
		defer s.Close()
		return s.Probe(ctx)
	}
}

// StoreLocation names where the checkpoint is.
func StoreLocation(cfg *config.Config) string {
	switch cfg.Checkpoint.Store {
	case config.StoreMySQL:
		return "table " + cfg.Checkpoint.Table.String()
	case config.StoreKafka:
		return "topic " + cfg.Checkpoint.Topic
	}
	return cfg.Checkpoint.Path
}

// MySQLOptions returns the options of the checkpoint store in MySQL.
func MySQLOptions(cfg *config.Config) mysqlstore.Options {
	o := mysqlstore.Options{
		Name: cfg.Name, Schema: cfg.Checkpoint.Table.Schema, Table: cfg.Checkpoint.Table.Table,
		Program:   "outbox-relay " + cfg.Name + " checkpoint",
		Addresses: cfg.Source.Addresses, User: cfg.Source.User, Password: sourcePassword(&cfg.Source),
		TLS: observedTLS(cfg.Source.TLS, cfg.Source.Addresses...), TLSOptional: cfg.Source.TLS.Mode == config.TLSPreferred,
		OnSource: len(cfg.Checkpoint.Addresses) == 0,
	}
	if k := cfg.Checkpoint; len(k.Addresses) > 0 {
		o.Addresses, o.User, o.Password = k.Addresses, k.User, mysqlPassword(k.User, k.Password, k.Auth, k.AWS)
		o.TLS, o.TLSOptional = observedTLS(k.TLS, k.Addresses...), k.TLS.Mode == config.TLSPreferred
	}
	return o
}

// CheckpointPath is empty where the checkpoint is in no file.
func CheckpointPath(cfg *config.Config) string {
	if cfg.Checkpoint.Store != config.StoreFile {
		return ""
	}
	return cfg.Checkpoint.Path
}

// kafkaStoreOptions are for the topic of the checkpoint; the log may be nil.
func kafkaStoreOptions(cfg *config.Config, log *slog.Logger) kafkastore.Options {
	return kafkastore.Options{
		Name: cfg.Name, Topic: cfg.Checkpoint.Topic, Brokers: cfg.Kafka.Brokers, Conn: KafkaConn(cfg), Logger: log,
		TransactionTimeout: cfg.Kafka.TransactionTimeout, Compression: cfg.Kafka.Compression, RowTopics: rowTopics(cfg),
	}
}

// rowTopics matches the topics of rows and dead letters. It is nil unless they share the checkpoint's transactions.
func rowTopics(cfg *config.Config) func(string) bool {
	if cfg.Kafka.Delivery != config.DeliveryExactlyOnce {
		return nil
	}
	rules, err := router.New(Routes(cfg))
	if err != nil { // whoever runs the rules reports it
		return func(string) bool { return true }
	}
	uses, letters := rules.Topics(), PoisonTopics(cfg, func(config.Poison) bool { return true })
	return func(topic string) bool {
		matches := func(u router.TopicUse) bool { return u.Topic == topic || u.Topic == "" && u.Matches(topic) }
		return slices.Contains(letters, topic) || slices.ContainsFunc(uses, matches)
	}
}

// CheckpointTopic is nil where the checkpoint is not in Kafka.
func CheckpointTopic(cfg *config.Config) *kafkastore.Options {
	if cfg.Checkpoint.Store != config.StoreKafka {
		return nil
	}
	o := kafkaStoreOptions(cfg, nil)
	o.Timeout = ReadTimeout / 2
	return &o
}

// AbsoluteLocation is StoreLocation with the absolute path of a file.
func AbsoluteLocation(cfg *config.Config) string {
	if cfg.Checkpoint.Store == config.StoreFile {
		return Absolute(cfg.Checkpoint.Path)
	}
	return StoreLocation(cfg)
}

// Absolute returns the absolute form of path, or path if the working directory is unknown.
func Absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}
