package inspect

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// renameAttempts is how often the source is asked for the proof of a polled table's rename.
const renameAttempts = 10

// NewNames maps the names that tables have in a checkpoint to those that their rules have now.
type NewNames map[router.TableName]router.TableName

// leadTo reports whether table is one of the new names.
func (names NewNames) leadTo(table router.TableName) bool {
	return slices.Contains(slices.Collect(maps.Values(names)), table)
}

// RenamePlan says which changed rules are for the same table as before.
type RenamePlan struct {
	BeforeCheckpoint NewNames // the checkpoint is after the rename
	unread           NewNames // the rename is later in the binlog
	pending          NewNames // the table has not been renamed yet
	// Next is the new name of a rule whose table still has the old one, or nil. It is pending only if the account can see
	// that the name is free.
	Next *router.TableName
}

// Awaited returns the tables that are still read under their old names.
func (p RenamePlan) Awaited() NewNames {
	all := NewNames{}
	maps.Copy(all, p.unread)
	maps.Copy(all, p.pending)
	return all
}

// PlanRenames compares the rules with a checkpoint. It asks the source only if a table is new to the checkpoint, and
// may have been renamed. awaited is from an earlier plan, and may be nil.
func PlanRenames(ctx context.Context, cfg *config.Config, c *checkpoint.Checkpoint, awaited NewNames) RenamePlan {
	p := RenamePlan{BeforeCheckpoint: NewNames{}, unread: NewNames{}, pending: NewNames{}}
	if c.Snapshot.Reading() {
		return p
	}
	removed, added := tablesOutside(c.Tables, setup.NamesOf(cfg)), tablesOutside(setup.NamesOf(cfg), c.Tables)
	pair := func(into NewNames, renamed func(from, to router.TableName) bool) {
		removed = slices.DeleteFunc(removed, func(from router.TableName) bool {
			i := slices.IndexFunc(added, func(to router.TableName) bool { return renamed(from, to) })
			if i >= 0 {
				into[from] = added[i]
				added = slices.Delete(added, i, i+1)
			}
			return i >= 0
		})
	}
	known := rulehistory.RenamesOf(rulehistory.Decode(c.RuleHistory))
	pair(p.BeforeCheckpoint, func(from, to router.TableName) bool {
		i := known.Waiting(from, to)
		return i >= 0 && known.Tables[i].Within(c.GTIDSet)
	})
	if cfg.Source.Polls() {
		pair(p.BeforeCheckpoint, func(from, to router.TableName) bool { return wasRenamed(ctx, cfg, c, from, to) })
	} else {
		p.addUnwatchedRenamed(cfg, c, known)
		added = slices.DeleteFunc(added, p.BeforeCheckpoint.leadTo)
	}
	// Before the binlog, so that a rename in between is not missed by both.
	if len(removed) == 1 && len(added) == 1 && IsUnreadable(ctx, cfg, added[0]) && !IsUnreadable(ctx, cfg, removed[0]) {
		p.Next = new(added[0])
	}
	waits := p.Next != nil && isAbsent(ctx, cfg, *p.Next)
	if !cfg.Source.Polls() && needsSearch(cfg, c.Tables, added) {
		unread := unreadRenames(ctx, cfg, c.GTIDSet, c.Tables, awaited)
		pair(p.unread, func(from, to router.TableName) bool { return unread.Waiting(from, to) >= 0 && mayAwait(from, to) })
		p.addUnreadUnwatchedRenamed(cfg, c.Tables, added, unread)
	}
	pair(p.pending, func(from, to router.TableName) bool { return waits && mayAwait(from, to) })
	return p
}

// addUnwatchedRenamed adds the other tables that a rename has taken from their rules, and that now have some
// again. A new pattern with from: snapshot reads its tables whole instead.
func (p RenamePlan) addUnwatchedRenamed(cfg *config.Config, c *checkpoint.Checkpoint, known rulehistory.Renames) {
	continues := func(rule config.Table) bool {
		name := router.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}
		return !name.IsPattern() || rule.From != config.StartSnapshot
	}
	for _, t := range known.Strays(c.Tables) {
		followed := func(to router.TableName) bool { return to.Covers(t.To, t.FoldCase) }
		if t.Dismissed || !t.Within(c.GTIDSet) ||
			slices.ContainsFunc(slices.Collect(maps.Values(p.BeforeCheckpoint)), followed) {
			continue
		}
		if slices.ContainsFunc(setup.RulesCovering(cfg, t.To, t.FoldCase), continues) {
			p.BeforeCheckpoint[t.From] = t.To
		}
	}
}

// needsSearch reports whether an unread rename would matter to the added tables. Either the rows before it may have
// lost their rule, or a table would be refused as new. watched are the checkpoint's tables and patterns.
func needsSearch(cfg *config.Config, watched []string, added []router.TableName) bool {
	names := setup.NamesOf(cfg)
	lostRule := func(name string) bool { return !router.Watches(names, name) }
	hasFrom := func(rule config.Table) bool { return rule.From != "" }
	refused := func(t router.TableName) bool {
		return !slices.ContainsFunc(setup.RulesCovering(cfg, t, false), hasFrom)
	}

	return len(added) > 0 && (slices.ContainsFunc(watched, lostRule) || slices.ContainsFunc(added, refused))
}

// addUnreadUnwatchedRenamed adds the tables that addUnwatchedRenamed will find once the checkpoint has passed their
// renames. It leaves out one that a new pattern covers too, since that table never waits for a rule.
func (p RenamePlan) addUnreadUnwatchedRenamed(
	cfg *config.Config, watched []string, added []router.TableName, unread rulehistory.Renames,
) {
	for _, t := range unread.Strays(watched) {
		if !slices.Contains(added, t.To) || !router.Watches(watched, t.From.String()) || !mayAwait(t.From, t.To) {
			continue
		}

		other := func(rule config.Table) bool { return setup.NameOf(rule.Table) != t.To.String() }
		if !slices.ContainsFunc(setup.RulesCovering(cfg, t.To, t.FoldCase), other) {
			p.unread[t.From] = t.To
		}
	}
}

// mayAwait reports whether a rule can run with the old name. It would halt at a table that differs only in case.
func mayAwait(from, to router.TableName) bool { return !strings.EqualFold(from.String(), to.String()) }

// tablesOutside returns the tables among names that others do not cover. It leaves out patterns.
func tablesOutside(names, others []string) (tables []router.TableName) {
	for _, text := range names {
		name, err := router.ParseTableName(text)
		if err == nil && !name.IsPattern() && !router.Watches(others, text) {
			tables = append(tables, name)
		}
	}
	return tables
}

// isAbsent reports whether a server proves that there is no such table. It cannot without a privilege on that name.
func isAbsent(ctx context.Context, cfg *config.Config, table router.TableName) (absent bool) {
	_ = setup.SourceRotation(cfg).Try(ctx, func(login mysqlconn.Login) error { // if no server responds, nothing is proved
		return mysqlconn.With(ctx, login, func(c *mysqlconn.Conn) error {
			_, err := c.Rows(ctx, setup.ReadTimeout, "SELECT 1 FROM "+sqlname.QuoteTable(catalog.TableName(table))+" LIMIT 0")
			if absent = mysqlconn.TableMissing(err); mysqlconn.Refused(err) {
				return nil
			}
			return err
		})
	})
	return absent
}

// wasRenamed reports whether the audit can prove the rename of a polled table. It outwaits a short outage, because
// the change of the rule is seen only once.
func wasRenamed(ctx context.Context, cfg *config.Config, c *checkpoint.Checkpoint, from, to router.TableName) bool {
	for failures := 1; len(c.Audit) > 0; failures++ {
		renamed := false
		rows, err := connectedReader(ctx, cfg)
		if err == nil {
			renamed, err = audit.WasRenamed(ctx, c.Audit, rows, from, to)
			rows.Conn.Close()
		}
		if err == nil || mysqlconn.Refused(err) {
			return renamed && IsUnreadable(ctx, cfg, from)
		}
		if failures == renameAttempts || backoff.Sleep(ctx, RenameInterval) != nil {
			break
		}
	}
	return false
}

// unreadRenames implements rulehistory.Options.Unread. It also finds the tables that are created under awaited names.
func unreadRenames(
	ctx context.Context, cfg *config.Config, start *gtid.Set, watched []string, awaited NewNames,
) rulehistory.Renames {
	var found rulehistory.Renames
	cfg = setup.ForDryRun(cfg) // a replica identity of its own
	reader, err := binlog.New(binlog.Options{
		Name: cfg.Name, Login: setup.Login(cfg), Addresses: cfg.Source.Addresses, Start: start,
		Primary: cfg.Source.ReadFrom == config.ReadFromPrimary, Logger: slog.New(slog.DiscardHandler),
		IgnoreStatementWrites: true, SkipUnknownXA: true,
		Memory: setup.Share(cfg, setup.OpenShare), SpoolDir: setup.WritableSpoolDir(cfg), SpoolLimit: int64(cfg.Limits.Spool),
		SchemaChanged: func(s binlog.SchemaChange) {
			found.Note(s, watched, start)
			found.NoteReplacements(s, awaited, start)
		},
	})
	if err != nil {
		return found
	}
	defer reader.Close()
	for {
		if tx, err := reader.Next(ctx); err != nil || tx.CaughtUp {
			return found
		}
	}
}

// Follow continues the tables in c under their new names.
func (names NewNames) Follow(
	ctx context.Context, cfg *config.Config, c *checkpoint.Checkpoint, log *slog.Logger,
) error {
	if len(names) == 0 || len(c.Begun) > 0 { // the relay refuses other tables inside a transaction
		return nil
	}
	if cfg.Source.Polls() {
		for from, to := range names {
			rulehistory.FollowPolledRename(c, from, to)
			c.Audit = audit.Rename(c.Audit, from, to, nil)
			log.Info("continuing a renamed table", "from", from.String(), "to", to.String())
		}
		return nil
	}
	oldest, err := setup.PositionAt(ctx, cfg, config.StartEarliest, log)
	if err != nil {
		return err
	}
	for _, t := range rulehistory.FollowRenames(c, names, setup.NamesOf(cfg), oldest, time.Now()) {
		if !t.Replaced {
			c.Audit = audit.Rename(c.Audit, t.From, t.To, t.Unread)
		}
		log.Info("continuing a renamed table", "from", t.From.String(), "to", t.To.String(),
			"renamed_at", quote.UTC(time.UnixMicro(t.Micros)))
	}
	return nil
}

// WithOldNames returns cfg with the old names in its rules. If an old name still has rules, those of the new name are
// left out instead, so that the rows before the rename keep their routes.
func (names NewNames) WithOldNames(cfg *config.Config) *config.Config {
	if len(names) == 0 {
		return cfg
	}
	old := *cfg
	old.Tables = slices.Clone(cfg.Tables)
	for from, to := range names {
		hasNewName := func(t config.Table) bool { return setup.NameOf(t.Table) == to.String() }
		if router.Watches(setup.NamesOf(cfg), from.String()) {
			old.Tables = slices.DeleteFunc(old.Tables, hasNewName)
			continue
		}
		for i, t := range old.Tables {
			if hasNewName(t) {
				old.Tables[i].Table = config.TableName{Schema: from.Schema, Table: from.Name}
			}
		}
	}
	return &old
}

// AsChecked returns the configuration that check compares with the servers. A table that awaits its rename has its old
// name, and a renamed one needs no from.
func (p RenamePlan) AsChecked(cfg *config.Config) *config.Config {
	if len(p.BeforeCheckpoint)+len(p.unread)+len(p.pending) == 0 {
		return cfg
	}
	checked := *p.pending.WithOldNames(cfg)
	checked.Tables = slices.Clone(checked.Tables)
	if cfg.Source.Polls() { // it needs no from anyway
		return &checked
	}
	for _, to := range slices.AppendSeq(slices.Collect(maps.Values(p.BeforeCheckpoint)), maps.Values(p.unread)) {
		for i, t := range checked.Tables {
			if setup.NameOf(t.Table) == to.String() {
				checked.Tables[i].From = config.StartLatest
			}
		}
	}
	return &checked
}

// RenameInterval is how often a poller looks for the new name of a table that awaits its rename.
const RenameInterval = time.Second
