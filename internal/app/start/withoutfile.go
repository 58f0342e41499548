package start

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A relay without a configuration file is named after its tables, and keeps its checkpoint in the current directory.
// The checkpoint that it finds there may therefore come from another command: one with a misspelled table, one with
// other tables, or a run with the file that init has written. This file decides what to do with such a checkpoint.

// WithoutFile reports whether the tables were given as arguments, in place of a configuration file.
func WithoutFile(cfg *config.Config) bool { return cfg.File == os.DevNull }

// CheckRules refuses a checkpoint that was last saved with the different rules of the default configuration file.
// Continuing from it would publish rows with the wrong rules, and a later run with the file would pass over those rows.
func CheckRules(cfg *config.Config, f setup.RunOptions, c *checkpoint.Checkpoint) error {
	if !WithoutFile(cfg) || f.Sink == setup.SinkStdout { // printing does not move that checkpoint
		return nil
	}

	// The file's rules count even if the file has faults, such as a password variable that this shell lacks.
	var file *config.Config
	keep := func(loaded *config.Config) []config.Fault { file = loaded; return nil }
	_, _ = config.Load(config.Options{Env: os.Environ(), Check: keep})
	if file == nil || file.File == "" || !savedWithFile(rulehistory.Decode(c.RuleHistory), cfg, file) {
		return nil
	}
	return setup.ConfigError(fmt.Sprintf("the checkpoint in %s was last saved with the rules of %s, which differ from "+
		"the rules of this command; to use that file, run outbox-relay without a table",
		setup.AbsoluteLocation(cfg), setup.Absolute(file.File)))
}

// savedWithFile reports whether the last rules of h, which may be nil, are those of file and not those of cfg.
func savedWithFile(h *rulehistory.History, cfg, file *config.Config) bool {
	if h == nil {
		return false
	}
	own, written := inspect.RuleHistory(cfg).Rules, inspect.RuleHistory(file).Rules
	last := h.Periods[len(h.Periods)-1].Rules
	if last.Equal(own) || written.Equal(own) {
		return false
	}

	// The file may have been edited since its last run. A return to earlier rules then shows that the command is outdated.
	returns := slices.ContainsFunc(h.Periods, func(p rulehistory.Period) bool { return p.Rules.Equal(own) })
	return last.Equal(written) || returns && file.Name == cfg.Name
}

// findUnused looks for a checkpoint that a command with other tables has left in this relay's place. It returns that
// checkpoint if it has never matched a table, and so need not block this run. If that checkpoint belongs to another
// list of this relay's tables, the error says how to continue from it. In every other case, both results are nil.
func findUnused(ctx context.Context, cfg *config.Config, f setup.RunOptions) (*checkpoint.Checkpoint, error) {
	if !WithoutFile(cfg) || f.Sink == setup.SinkStdout {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()

	c, err := setup.ReadCheckpoint(ctx, cfg)
	refusal, _ := errors.AsType[*checkpoint.Error](err)
	if errors.Is(err, checkpoint.ErrForeign) && cfg.Checkpoint.Store == config.StoreFile {
		c = readUnderItsName(cfg.Checkpoint.Path)
	}

	// Only a file is removed. In another store the relay keeps the position, and a rule can start only in these two ways.
	canStart := cfg.Checkpoint.Store == config.StoreFile ||
		cfg.Source.Start == config.StartSnapshot || cfg.Source.Start == config.StartLatest
	switch {
	case c == nil:
	case !tablesOverlap(c.Tables, setup.NamesOf(cfg)):
		if canStart && showsNoRow(c) && lacksTables(ctx, cfg, c) {
			return c, nil
		}
	case refusal != nil:
		return nil, refusal.Advise(continueStep(cfg, c))
	}
	return nil, nil
}

// readUnderItsName returns the checkpoint in a file, whichever relay has saved it, or nil.
func readUnderItsName(path string) *checkpoint.Checkpoint {
	var stored struct {
		Checkpoint struct {
			Name string `json:"name"`
		} `json:"checkpoint"`
	}
	text, _ := os.ReadFile(path) // Read fails too
	_ = json.Unmarshal(text, &stored)
	c, _ := filestore.Read(path, stored.Checkpoint.Name)
	return c
}

// continueStep returns the flags with which cfg continues from c. A separate checkpoint would publish every row again.
func continueStep(cfg *config.Config, c *checkpoint.Checkpoint) problem.Step {
	sets := []string{quote.Shell("name=" + c.Name)}
	for i, t := range cfg.Tables {
		if t.From == "" && !cfg.Source.Polls() && !router.Watches(c.Tables, setup.NameOf(t.Table)) {
			sets = append(sets, fmt.Sprintf("tables.%d.from=snapshot", i))
		}
	}
	return problem.Do("the name depends on the list of tables, so to continue from that checkpoint, add --set " +
		strings.Join(sets, " --set "))
}

// showsNoRow reports whether c has no trace of an outbox row, whether published, waiting or lost.
func showsNoRow(c *checkpoint.Checkpoint) bool {
	h := rulehistory.Decode(c.RuleHistory)
	if h == nil || c.TopicIDs != "" || c.Stalled != nil || len(c.Skipped)+len(h.Renames.Tables) > 0 {
		return false
	}

	// A first start reports that it may have left out rows if it cannot read a table, and so does the next first start.
	isLater := func(l loss.Loss) bool { return l.Reason != loss.StartLatest && l.Reason != loss.BeforeSnapshot }
	if slices.ContainsFunc(c.Losses, isLater) {
		return false
	}
	for _, s := range h.Starts {
		for _, content := range s.Contents {
			if content != (rulehistory.Content{Empty: true}) { // that is how a missing table is recorded
				return false
			}
		}
	}
	return true
}

// lacksTables reports whether the source is the server of c, and has none of the tables of c. MySQL does not tell an
// account whether a table that it may not read exists. Such a table counts as missing if the binlog has no row of it.
func lacksTables(ctx context.Context, cfg *config.Config, c *checkpoint.Checkpoint) (lacks bool) {
	names, err := setup.TablesNow(ctx, cfg, setup.Login(cfg), c.Tables)
	if err != nil {
		return false
	}

	var denied []catalog.TableName
	_ = setup.OnSource(ctx, cfg, func(conn *binlog.Conn) error {
		mayExist := func(name string) bool {
			table, _ := router.ParseTableName(name) // it is from a valid rule
			_, err := conn.Rows(ctx, setup.ReadTimeout, "SELECT 1 FROM "+sqlname.QuoteTable(table)+" LIMIT 0")
			if mysqlconn.TableDenied(err) {
				denied = append(denied, catalog.TableName(table))
				return false
			}
			return !mysqlconn.TableMissing(err)
		}
		server, err := conn.Server(conn.Login().At())
		lacks = err == nil && (c.SourceUUID == "" || hasHistoryOf(server, c)) && !slices.ContainsFunc(names, mayExist)
		return err
	})
	return lacks && (len(denied) == 0 || c.Polling || hasNoInsertAfter(ctx, cfg, c.GTIDSet, denied))
}

// hasNoInsertAfter reports whether the binlog could be read from start to its end, and has no INSERT into tables.
func hasNoInsertAfter(ctx context.Context, cfg *config.Config, start *gtid.Set, tables []catalog.TableName) bool {
	cfg = setup.ForDryRun(cfg) // a replica identity of its own

	// A reader needs either a watched table or SchemaChanged.
	o := binlog.Options{
		Name: cfg.Name, Login: setup.Login(cfg), Addresses: cfg.Source.Addresses, Start: start,
		Primary: cfg.Source.ReadFrom == config.ReadFromPrimary, Logger: slog.New(slog.DiscardHandler),
		IgnoreStatementWrites: true, SkipUnknownXA: true,
		SchemaChanged: func(binlog.SchemaChange) {},
		Memory:        setup.Share(cfg, setup.OpenShare), SpoolDir: setup.WritableSpoolDir(cfg),
		SpoolLimit: int64(cfg.Limits.Spool),
	}
	var inserted atomic.Bool
	for _, table := range tables {
		o.Retired = append(o.Retired, binlog.RetiredTable{Name: table, Passed: func() { inserted.Store(true) }})
	}
	reader, err := binlog.New(o)
	if err != nil {
		return false
	}
	defer reader.Close()

	for {
		if tx, err := reader.Next(ctx); err != nil || inserted.Load() || tx.CaughtUp {
			return err == nil && !inserted.Load()
		}
	}
}

// PassUnused keeps a checkpoint that has never matched a table from blocking the run of cfg, whose rules it may change.
func PassUnused(ctx context.Context, cfg *config.Config, f setup.RunOptions, log *slog.Logger) error {
	unused, err := findUnused(ctx, cfg, f)
	if unused == nil {
		return err
	}
	if cfg.Checkpoint.Store != config.StoreFile { // the name is this relay's, so the tables are merely new to it
		for i, t := range cfg.Tables {
			cfg.Tables[i].From = cmp.Or(t.From, cfg.Source.Start)
		}
		return nil
	}

	// Opening takes the file's lock, so the checkpoint of a relay that is still running is never removed.
	store, err := filestore.Open(filestore.Options{Path: cfg.Checkpoint.Path, Name: unused.Name, Layer: setup.Layer})
	if err != nil {
		return err
	}
	log.Info("removing a checkpoint that has never matched a table", "name", unused.Name)
	return errors.Join(store.Remove(ctx), store.Close())
}

// PeekAsRun is setup.ReadCheckpoint, but it finds no checkpoint where PassUnused would let a run start afresh.
func PeekAsRun(ctx context.Context, cfg *config.Config, f setup.RunOptions) (*checkpoint.Checkpoint, error) {
	switch unused, err := findUnused(ctx, cfg, f); {
	case err != nil:
		return nil, err
	case unused != nil:
		return nil, checkpoint.ErrNotFound
	}
	return setup.ReadCheckpoint(ctx, cfg)
}
