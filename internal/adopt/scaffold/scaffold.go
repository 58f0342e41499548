// Package scaffold proposes a configuration for tables that exist: the init command. It only reads from MySQL.
package scaffold

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

const (
	statementTimeout = 30 * time.Second
	maxTables        = 1000
	maxListed        = 10 // of the tables that a pattern leaves out
)

var errNoOutbox = errors.New("it does not look like an outbox")

// Proposal is a configuration with explanations.
type Proposal struct {
	Config config.Config
	// Steps lists what the user must do before the configuration works.
	Steps []string
	// Questions must be answered too.
	Questions []Question
	// Notices are warnings, such as that a pattern became a list, whose later tables are not published.
	Notices []string
	// Differs is set if the rules would not send what the old sender has sent.
	Differs bool
	// AwaitsServer is set if a step changes how the server logs rows. Its present position is then no valid start.
	AwaitsServer bool

	notes map[string][]string // by key path, such as source or tables.0; "" is the file

	routes   Routes
	tables   []*table
	patterns []*pattern
	foldCase bool   // the server ignores the case of table names
	rowImage string // its binlog_row_image

	options Options
	ruled   [][]*table // the tables of each rule
}

// Options say what will follow Propose.
type Options struct {
	// HasRecords says that Adopt will, so that a table needs no column that looks like a payload.
	HasRecords bool
	// Production says that ForProduction will, so that the server must suit the recommended setup.
	Production bool
	// Pending has the SQL conditions by which the user says which rows are unsent.
	Pending []string
}

// Routes converts the tables of a configuration to rules, as the relay does.
type Routes func(*config.Config) []router.Rule

// StartAt sets source.start to the server's present position. Without one, it chooses a snapshot, which loses nothing.
func (p *Proposal) StartAt(position *gtid.Set, err error) {
	p.Config.Source.Start = config.StartSnapshot
	switch {
	case err != nil:
		p.note("source.start", "The existing rows are published first. The server's position cannot be read: %v", err)
	case position.IsEmpty():
		p.note("source.start", "The existing rows are published first, because the server has no position yet.")
	default:
		p.Config.Source.Start = position.String()
		p.note("source.start", "The server's position when init ran. To publish the older rows too, write snapshot.")
	}
}

func (p *Proposal) note(path, format string, args ...any) {
	p.notes[path] = append(p.notes[path], fmt.Sprintf(format, args...))
}

// Propose completes base with a rule for each table and with the settings that the server needs. Of the tables that
// match a pattern, it takes those that look like an outbox. If all get the same rule, that rule keeps the pattern.
func Propose(
	ctx context.Context, c *mysqlconn.Conn, base config.Config, names []catalog.TableName, routes Routes, o Options,
) (*Proposal, error) {
	p := &Proposal{Config: base, notes: map[string][]string{}, routes: routes, options: o}
	err := p.readServer(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if name.IsPattern() {
			err = p.addMatching(ctx, c, name)
		} else {
			_, err = p.add(ctx, c, name, false)
		}
		if err != nil {
			return nil, fmt.Errorf("table %s: %w", name, err)
		}
	}
	if err := p.chooseRules(); err != nil {
		return nil, err
	}
	return p, p.takePending(ctx, c)
}

// chooseRules decides the rules of the tables that were added. It does no I/O.
func (p *Proposal) chooseRules() error {
	for _, m := range p.patterns {
		shareSamples(m.tables)
	}
	for _, t := range p.tables {
		t.hasRecords = p.options.HasRecords
		if err := t.choose(p.Config.Source.Polls()); err != nil {
			return fmt.Errorf("table %s: %w", t.rule.Table, err)
		}
		if s := p.Config.Source; s.Start == config.StartSnapshot && !s.Polls() {
			t.orderSnapshot()
		}
		p.askAboutDelays(t)
		p.Steps = append(p.Steps, t.steps...)
	}
	p.writeRules()
	return nil
}

func (p *Proposal) addMatching(ctx context.Context, c *mysqlconn.Conn, name catalog.TableName) error {
	names, err := catalog.MatchingTables(ctx, c, statementTimeout, name, p.foldCase)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return errors.New("no table matches, or this user has no SELECT privilege on those that do")
	}
	if len(names) > maxTables {
		return fmt.Errorf("more than %d tables match; name one, and put the pattern into its rule", maxTables)
	}
	m := &pattern{name: router.TableName(name)}
	for _, name := range names {
		switch t, err := p.add(ctx, c, name, true); {
		case errors.Is(err, errNoOutbox):
			m.others = append(m.others, name.String())
		case err != nil:
			return fmt.Errorf("%s: %w", name, err)
		default:
			m.tables = append(m.tables, t)
		}
	}
	if len(m.tables) == 0 {
		return fmt.Errorf("none of the %d matching tables looks like an outbox; name the table itself", len(names))
	}
	p.patterns = append(p.patterns, m)
	return nil
}

// add describes and samples a table, unless it has that table. An optional one returns errNoOutbox unless it looks like
// an outbox.
func (p *Proposal) add(ctx context.Context, c *mysqlconn.Conn, name catalog.TableName, optional bool) (*table, error) {
	t := &table{rule: config.Table{Table: config.TableName{Schema: name.Schema, Table: name.Name}}, routes: p.routes}
	if i := slices.IndexFunc(p.tables, func(other *table) bool { return other.rule.Table == t.rule.Table }); i >= 0 {
		return p.tables[i], nil
	}
	if err := t.describe(ctx, c, name); err != nil {
		return nil, err
	}
	switch {
	case optional && !t.looksLikeOutbox():
		return nil, errNoOutbox
	case len(t.columns) == 0:
		return nil, fmt.Errorf("it does not exist, or this user has no SELECT privilege on it; "+
			"to create it, run: outbox-relay schema --minimal --table %s | mysql", quote.Shell(name.String()))
	}
	p.tables = append(p.tables, t)

	if p.options.Production && !p.Config.Source.Polls() {
		var err error
		if t.omittable, err = catalog.Omittable(ctx, c, statementTimeout, t.described, p.rowImage); err != nil {
			return nil, err
		}
	}
	return t, t.sample(ctx, c)
}

// choose decides the table's rule from its columns and samples.
func (t *table) choose(polls bool) error {
	if err := t.chooseRule(); err != nil {
		return err
	}
	t.doubtUUIDs()
	t.chooseTimeColumn(polls)
	if polls {
		t.choosePolling()
		return nil
	}
	// A snapshot may come later. verify reads in this order too, which is slow without an index.
	if order := t.orderBy(); order != "" && t.described.Column(order).Indexed {
		t.rule.Snapshot.OrderBy = order
	}
	if delay := t.find(delayNames); delay != nil {
		t.note("Rows are published at once. To wait for %s, run init with --set source.mode=poll.", delay.Name)
	}
	return nil
}

// chooseRule takes the rule of the table's framework if that fits the columns' types, and otherwise guesses one.
func (t *table) chooseRule() error {
	blank, f := *t, t.framework()
	if f != nil {
		t.note("Recognized as %s; see docs/adopt/frameworks.md.", f.name)
		t.rule.Preset = config.PresetNone
		f.fill(t)
		if err := t.bindError(); err != nil {
			*t = blank
			t.note("The rule for %s does not fit: %v", f.name, err)
			f = nil
		}
	}
	if f == nil {
		if err := t.guess(); err != nil {
			return err
		}
	}
	if err := t.bindError(); err != nil {
		t.ask("correct the rule: %v", err)
	} else {
		t.noteUnused()
	}
	return nil
}
