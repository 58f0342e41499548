package setup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/timearg"
	"outbox-relay/router"
)

// Login returns the credentials for the source, without an address.
func Login(cfg *config.Config) mysqlconn.Login {
	return mysqlconn.Login{
		User: cfg.Source.User, Password: sourcePassword(&cfg.Source),
		TLS:         observedTLS(cfg.Source.TLS, cfg.Source.Addresses...),
		TLSOptional: cfg.Source.TLS.Mode == config.TLSPreferred, Program: "outbox-relay " + cfg.Name,
		FilePositions: cfg.Source.Position == config.PositionFile, PasswordKey: passwordKey("source", cfg.Source.Password),
		BinlogDir: cfg.Source.BinlogDir,
	}
}

// OnSource calls f with a connection to each server of the source in turn, until it succeeds.
func OnSource(ctx context.Context, cfg *config.Config, f func(*binlog.Conn) error) error {
	return SourceRotation(cfg).First(ctx, func(c *mysqlconn.Conn) error { return f(&binlog.Conn{Conn: c}) })
}

// SourceRotation returns a new rotation of the source's servers.
func SourceRotation(cfg *config.Config) *mysqlconn.Rotation {
	return mysqlconn.NewRotation(Login(cfg), cfg.Source.Addresses)
}

// passwordKey returns the key of a section that a password comes from.
func passwordKey(section string, password config.Secret) string {
	switch {
	case password.File != "":
		return section + ".password_file"
	case len(password.Command) > 0:
		return section + ".password_command"
	}
	return section + ".password"
}

// LeaseOptions say where the leader lease is.
func LeaseOptions(cfg *config.Config, login mysqlconn.Login, log *slog.Logger) lease.Options {
	return lease.Options{
		Name: cfg.Name, Login: login, Addresses: cfg.Source.Addresses, Logger: log,
		Primary: cfg.Source.ReadFrom == config.ReadFromPrimary,
	}
}

// FirstPosition resolves source.start. servers receives what the first checkpoint must remember about its server.
func FirstPosition(
	ctx context.Context, cfg *config.Config, servers *json.RawMessage, log *slog.Logger,
) (*gtid.Set, error) {
	o := startOptions(cfg, absoluteStart(cfg.Source.Start), log)
	o.Early, o.Servers = true, servers
	switch cfg.Source.Start {
	case "":
		return nil, errNoStart(cfg)
	case config.StartSnapshot:
		if err := snapshotFaults(ctx, cfg, o.Login, NamesOf(cfg)); err != nil {
			return nil, err
		}
		o.Start, o.Early = config.StartLatest, false
	}
	return binlog.FirstPosition(ctx, o)
}

// OriginOf returns a digest of source.start if that is a position, which is too long to store with every save.
func OriginOf(cfg *config.Config) string {
	set, err := gtid.ParseSet(cfg.Source.Start)
	if err != nil || cfg.Source.Start == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(set.String()))
	return hex.EncodeToString(sum[:8])
}

// PositionAt returns the position for a value of source.start, after any holes in the binlog's archive.
func PositionAt(ctx context.Context, cfg *config.Config, start string, log *slog.Logger) (*gtid.Set, error) {
	o := startOptions(cfg, start, log)
	o.AfterHoles = true
	return binlog.FirstPosition(ctx, o)
}

func startOptions(cfg *config.Config, start string, log *slog.Logger) binlog.StartOptions {
	var tables []catalog.TableName
	for _, t := range cfg.Tables {
		tables = append(tables, binlogName(t.Table))
	}
	return binlog.StartOptions{
		Name: cfg.Name, Login: Login(cfg), Addresses: cfg.Source.Addresses,
		Primary: cfg.Source.ReadFrom == config.ReadFromPrimary, Start: start, Tables: tables,
		SkipUnknownXA: cfg.Source.OnUnknownXA == config.PolicySkip, Logger: log,
	}
}

// CheckStart reports what needs no server: an unusable checkpoint file, or neither a file nor source.start.
func CheckStart(cfg *config.Config) error {
	if cfg.Checkpoint.Store != config.StoreFile {
		return nil
	}
	_, err := filestore.Read(cfg.Checkpoint.Path, cfg.Name)
	switch {
	case errors.Is(err, checkpoint.ErrNotFound) && cfg.Source.Start == "" && !cfg.Source.Polls():
		return errNoStart(cfg)
	case errors.Is(err, checkpoint.ErrNotFound):
		return nil
	}
	return err
}

func errNoStart(cfg *config.Config) error {
	var grown string
	if former := cfg.BeforeSources(); former != nil {
		grown = "if this was the only source of " + former.Name + ", " + RelayNameAdvice(cfg, former.Name) + "; "
	}
	return ConfigError(fmt.Sprintf("there is no checkpoint at %s and source.start is not set; %s"+
		"if this relay has run before, restore its checkpoint or store its position with outbox-relay checkpoint set; "+
		"otherwise set source.start to snapshot (all rows), earliest, a position, a time or latest (new rows only)",
		StoreLocation(cfg), grown))
}

// ownTable returns the checkpoint table if it is on the source. Otherwise a table of that name is not the relay's.
func ownTable(cfg *config.Config) catalog.TableName {
	if cfg.Checkpoint.Store != config.StoreMySQL || len(cfg.Checkpoint.Addresses) > 0 {
		return catalog.TableName{}
	}
	return binlogName(cfg.Checkpoint.Table)
}

// OutboxTables returns cfg.OutboxTables as the binlog reader takes them.
func OutboxTables(cfg *config.Config) (names []catalog.TableName) {
	for _, t := range cfg.OutboxTables() {
		names = append(names, binlogName(t))
	}
	return names
}

// WatchedTables returns the tables whose rows a binlog reader decodes. These are the tables of the rules, and the
// former names of renamed tables. If only is set and has a rule, that table is watched instead of all others.
func WatchedTables(
	cfg *config.Config, rules *router.Router, former []catalog.TableName, only catalog.TableName,
) (watched []catalog.TableName) {
	if only.Name != "" && len(RulesCovering(cfg, router.TableName(only), false)) > 0 {
		return []catalog.TableName{only}
	}

	for _, t := range rules.Tables() {
		watched = append(watched, catalog.TableName(t))
	}
	for _, t := range former {
		if len(RulesCovering(cfg, router.TableName(t), true)) == 0 && !slices.Contains(watched, t) {
			watched = append(watched, t)
		}
	}
	return watched
}

// OpenSource creates a binlog reader for the watched tables.
func OpenSource(
	cfg *config.Config, watched []catalog.TableName, start *gtid.Set, hooks binlog.Hooks,
	log *slog.Logger, reg prometheus.Registerer,
) (binlog.TransactionReader, error) {
	var allowed []catalog.TableName
	for _, t := range cfg.Source.AllowStatementWrites {
		allowed = append(allowed, binlogName(t))
	}
	r, err := binlog.New(binlog.Options{
		Hooks:                 hooks,
		Name:                  cfg.Name,
		Login:                 Login(cfg),
		Addresses:             cfg.Source.Addresses,
		Primary:               cfg.Source.ReadFrom == config.ReadFromPrimary,
		ServerID:              cfg.Source.ServerID,
		Tables:                watched,
		Start:                 start,
		Heartbeat:             cfg.Source.Heartbeat,
		IgnoreStatementWrites: cfg.Source.OnStatementWrite == config.PolicyIgnore,
		AllowStatementWrites:  allowed,
		HaltOnCaseVariant:     cfg.Source.IgnoreTableCase,
		ContinueDiverged:      cfg.Source.OnDivergence == config.PolicyContinue,
		SkipGap:               cfg.Source.OnGap == config.PolicySkip,
		SkipUnknownXA:         cfg.Source.OnUnknownXA == config.PolicySkip,
		Memory:                Share(cfg, OpenShare),
		RowLimit:              int64(cfg.Limits.Row),
		Own:                   ownTable(cfg),
		SpoolDir:              SpoolDir(cfg),
		SpoolLimit:            int64(cfg.Limits.Spool),
		AssumeColumns:         cfg.Source.AssumeColumns,
		Linger:                cfg.Kafka.Linger,
		Logger:                log,
		Registerer:            reg,
	})
	if err != nil {
		return nil, err // not the nil reader, which would be a source
	}
	return r, nil
}

// ConfigError is a configuration error that shows only once the relay's state is known.
type ConfigError string

func (e ConfigError) Error() string { return string(e) }

// absoluteStart returns source.start with a time or an age in the form that binlog.StartOptions takes.
func absoluteStart(start string) string {
	if t, err := timearg.Parse(start, time.Now()); err == nil {
		return t.Format(time.RFC3339Nano)
	}
	return start
}

// RelayNameAdvice says how the entry of cfg continues the relay that its configuration is named after.
func RelayNameAdvice(cfg *config.Config, former string) string {
	return "add relay_name: " + former + " to the entry " + strings.TrimPrefix(cfg.Name, former+"-") + " of sources"
}

// SharesServer reports whether two sources have an address in common.
func SharesServer(a, b *config.Config) bool {
	return slices.ContainsFunc(a.Source.Addresses, func(address string) bool {
		return slices.Contains(b.Source.Addresses, address)
	})
}
