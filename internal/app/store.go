package app

import (
	"context"
	"log/slog"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/checkpoint/mysqlstore"
	"outbox-relay/config"
)

// OpenStore opens the checkpoint store that is configured. checkpoint.ErrHeld means that another process has it.
func OpenStore(cfg *config.Config, log *slog.Logger) (checkpoint.Store, error) {
	switch cfg.Checkpoint.Store {
	case config.StoreMySQL:
		return mysqlstore.Open(mysqlOptions(cfg))
	case config.StoreKafka:
		o := kafkaStoreOptions(cfg, log)
		o.Conn.Cluster = clusterOf(cfg) // the one that the relay's publishers use
		return kafkastore.Open(o)
	}
	return filestore.Open(filestore.Options{Path: cfg.Checkpoint.Path, Name: cfg.Name, Layer: layer, Backup: true})
}

// readTimeout bounds one request of a lookup.
const readTimeout = 15 * time.Second

// ReadCheckpoint looks at the checkpoint whether or not a relay runs. Its errors are those of checkpoint.Store.Load.
func ReadCheckpoint(ctx context.Context, cfg *config.Config) (*checkpoint.Checkpoint, error) {
	switch cfg.Checkpoint.Store {
	case config.StoreFile:
		return filestore.Read(cfg.Checkpoint.Path, cfg.Name)
	case config.StoreKafka:
		return kafkastore.Read(ctx, *CheckpointTopic(cfg))
	}
	s, err := mysqlstore.Open(mysqlOptions(cfg))
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return s.Load(ctx)
}

// probeCheckpoint returns the write-access check of the MySQL store, and nil for the other stores.
func probeCheckpoint(cfg *config.Config) func(context.Context) error {
	if cfg.Checkpoint.Store != config.StoreMySQL {
		return nil
	}
	return func(ctx context.Context) error {
		s, err := mysqlstore.Open(mysqlOptions(cfg))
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

func mysqlOptions(cfg *config.Config) mysqlstore.Options {
	o := mysqlstore.Options{
		Name: cfg.Name, Schema: cfg.Checkpoint.Table.Schema, Table: cfg.Checkpoint.Table.Table,
		Program:   "outbox-relay " + cfg.Name + " checkpoint",
		Addresses: cfg.Source.Addresses, User: cfg.Source.User, Password: sourcePassword(&cfg.Source),
		TLS: cfg.Source.TLS.Config, TLSOptional: cfg.Source.TLS.Mode == config.TLSPreferred,
		OnSource: len(cfg.Checkpoint.Addresses) == 0,
	}
	if k := cfg.Checkpoint; len(k.Addresses) > 0 {
		o.Addresses, o.User, o.Password = k.Addresses, k.User, mysqlPassword(k.User, k.Password, k.Auth, k.AWS)
		o.TLS, o.TLSOptional = k.TLS.Config, k.TLS.Mode == config.TLSPreferred
	}
	return o
}

// checkpointPath is empty where the checkpoint is in no file.
func checkpointPath(cfg *config.Config) string {
	if cfg.Checkpoint.Store != config.StoreFile {
		return ""
	}
	return cfg.Checkpoint.Path
}
