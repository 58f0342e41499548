package binlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// A server can accept a dump and still not deliver the outbox rows, for example because it filters a table or has
// stopped replicating. This file runs the checks of package servercheck, at each connect and for the monitor. It turns
// their findings into a halt, a rank among the servers, or a warning in the status.

// notPrimaryError is a read-only server where only the primary may be read. It is transient.
type notPrimaryError struct{ address string }

func (e *notPrimaryError) Error() string {
	return fmt.Sprintf("the server at %s is read-only and source.read_from is primary: "+
		"waiting for a writable server in source.address", e.address)
}

// checkServer runs the server checks for a reader of the tables.
func (c *Conn) checkServer(s *Server, tables []catalog.TableName, primary bool) (*servercheck.Report, error) {
	if primary && s.ReadOnly {
		return nil, &notPrimaryError{s.Address}
	}
	if s.denied != nil {
		return nil, s.denied
	}
	o := checkOptions(tables, primary)
	o.FilePositions = c.Login().FilePositions
	report, err := servercheck.Inspect(servercheck.On(c.Conn), o)
	if err != nil {
		return nil, fmt.Errorf("checking the server at %s: %w", s.Address, err)
	}
	if report.StorageReader() {
		return nil, fmt.Errorf("the server at %s has innodb_read_only=ON and no binlog, like a reader of Aurora: "+
			"waiting for source.address to lead to the writer", s.Address)
	}
	return report, nil
}

// replicationState is checkServer for a caller that needs neither a check of table filters nor a writable server.
func (c *Conn) replicationState(s *Server) (*servercheck.Report, error) {
	return c.checkServer(s, nil, anyRole)
}

func checkOptions(tables []catalog.TableName, primary bool) servercheck.Options {
	o := servercheck.Options{Primary: primary}
	for _, t := range tables {
		o.Tables = append(o.Tables, servercheck.Table(t))
	}
	return o
}

// Delivers returns a *SourceError if the server's settings or filters keep rows of the tables from a Reader. Other
// errors are transient. The meaning of primary is that of Options.Primary.
func (c *Conn) Delivers(s *Server, tables []catalog.TableName, primary bool) error {
	report, err := c.checkServer(s, tables, primary)
	if err != nil {
		return err
	}
	return unusable(s, report.Findings)
}

var checkReasons = map[string]Reason{
	servercheck.LogBin:            ReasonBinlogOff,
	servercheck.GTIDMode:          ReasonGTIDMode,
	servercheck.Format:            ReasonFormat,
	servercheck.ReplicaUpdates:    ReasonFiltered,
	servercheck.BinlogFilter:      ReasonFiltered,
	servercheck.ReplicationFilter: ReasonFiltered,
	servercheck.View:              ReasonTableNames,
}

// unusable returns the *SourceError for the first finding that forbids reading the server, or nil.
func unusable(s *Server, findings []servercheck.Finding) error {
	f := servercheck.Worst(findings)
	if f.Severity < servercheck.Unusable {
		return nil
	}
	return (&SourceError{Reason: checkReasons[f.Name], Detail: findingAt(s, f), Retry: true}).advise(f.Steps())
}

// Names of the findings that an outage of the server causes.
const (
	findingLogin     = "login"
	findingUnchecked = "checks"
)

// warningAt returns a finding about the server that is being read.
func warningAt(s *Server, f servercheck.Finding) problem.Problem {
	p := problem.Problem{Code: problem.SourceWarning, Reason: f.Name, What: findingAt(s, f), Steps: f.Steps()}
	switch f.Name {
	case servercheck.TableMissing, servercheck.TableHidden:
		p.Subject = f.Detail
		p = p.Following([]problem.Code{problem.TableRenamed}, f.Detail)
	case findingLogin, findingUnchecked:
		if errors.As(f.Err, new(*mysqlconn.ConnectError)) { // that error already has the address and the remedy
			p = problem.From(problem.SourceWarning, f.Err)
			p.Reason = f.Name
		}
		p = p.Following([]problem.Code{problem.MySQLUnavailable}, "the server's settings and role are not checked")
	}
	return p
}

func findingAt(s *Server, f servercheck.Finding) string {
	return "MySQL at " + s.Address + ": " + f.Detail
}

// rank orders the servers that can be read; the lowest is the best. Every healthy server has the rank Warning.
func rank(report *servercheck.Report) servercheck.Severity {
	return max(servercheck.Worst(report.Findings).Severity, servercheck.Warning)
}

// health runs a Reader's server checks and reports their results. Its methods are safe for concurrent use.
type health struct {
	reader *Reader  // for its options, logger, metrics, status and server memory only
	logged sync.Map // the entries of Options.Tables that have appeared in the binlog
	labels []string // of the warning gauge, kept so that they can return to 0; guarded by Reader.mu
	// renamed has the entries of Options.Tables whose tables are known to be renamed, before or after the position.
	renamed sync.Map

	moveInterval time.Duration
}

// inspect checks everything but the tables. It returns an error for a server that must not be read.
func (h *health) inspect(c *Conn) (*Server, *servercheck.Report, error) {
	s, err := c.Server(c.Login().At())
	if err != nil {
		return nil, nil, err
	}
	report, err := c.checkServer(s, h.reader.opts.Tables, h.reader.opts.Primary)
	if err != nil {
		return nil, nil, err
	}
	if err := report.CheckRetention(servercheck.On(c.Conn)); err != nil {
		return nil, nil, fmt.Errorf("checking the server at %s: %w", s.Address, err)
	}
	err = h.reject(s, report.Findings, report.Replica() || report.Galera())
	if e, ok := errors.AsType[*SourceError](err); ok {
		e.unlogged = unloggedOn(s, report, c.positionKind(s))
	}
	return s, report, err
}

// reject is unusable, but it also remembers a replica that filters rows. Once the filter is removed, nothing on the
// server shows that rows are missing from its binlog.
func (h *health) reject(s *Server, findings []servercheck.Finding, replica bool) error {
	for _, f := range findings {
		if replica && f.Rules != nil && f.Severity == servercheck.Unusable {
			h.reader.servers.noteFilter(s.UUID, *f.Rules)
		}
	}
	return unusable(s, findings)
}

// inspectTables checks the watched tables. It returns an error if one of them can never have rows in the binlog.
func (h *health) inspectTables(c *Conn, s *Server, report *servercheck.Report) ([]servercheck.Finding, error) {
	var findings []servercheck.Finding
	for _, t := range h.reader.opts.Tables {
		f, _, err := report.CheckTable(servercheck.On(c.Conn), servercheck.Table(t))
		if err != nil {
			return nil, fmt.Errorf("looking for table %s at %s: %w", servercheck.Table(t), s.Address, err)
		}
		if _, renamed := h.renamed.Load(t); renamed && f.Name == servercheck.View {
			f.Name, f.Severity = servercheck.TableMissing, servercheck.Warning
		}
		// A table that the account cannot see needs no warning once the binlog has shown that it exists.
		if _, logged := h.logged.Load(t); !logged || f.Name != servercheck.TableHidden {
			findings = append(findings, f)
		}
	}
	return findings, unusable(s, findings)
}

// inspectTablesAtConnect is inspectTables, but it looks for a rename before it rejects a view.
//
// A migration often leaves a view under a table's old name, so that the application can keep writing. The binlog has
// rows under that name up to the rename, so the name must count as a missing table, which does not stop the Reader.
// The columnTracker records the renames that this Reader has read. Options.RenamedTo knows the earlier renames, and a
// scan finds the later ones. The scan also accepts other DDL that replaces the table, such as DROP TABLE.
func (r *Reader) inspectTablesAtConnect(c *Conn, s *Server, report *servercheck.Report) ([]servercheck.Finding, error) {
	for _, t := range r.opts.Tables {
		if r.opts.RenamedTo != nil && r.opts.RenamedTo(t) != t {
			r.health.renamed.Store(t, true)
		}
	}
	findings, err := r.health.inspectTables(c, s, report)
	if !errors.As(err, new(*SourceError)) {
		return findings, err
	}

	r.watched.fold = s.FoldCase // the scan compares names
	a := &ddlScan{owner: &r.columns, results: lookupResults{}}
	for _, t := range r.opts.Tables {
		a.results[t] = &lookupResult{}
	}
	if a.after, err = c.Executed(r.ctx, lookupTimeout); err != nil {
		return nil, err
	}
	a.before = a.after
	// If a part of the binlog is unreadable, only the statements before that part count.
	if err := a.scan(c.Login(), r.gtids.seen); err != nil && !errors.As(err, new(*SourceError)) {
		return nil, fmt.Errorf("scanning the binlog for renames: %w", err)
	}

	for t, result := range a.results {
		if result.err != nil {
			r.health.renamed.Store(t, true)
		}
	}
	return r.health.inspectTables(c, s, report)
}

// noteLogged records which tables the binlog has shown to exist, since the account may not be allowed to see them.
func (h *health) noteLogged(w *watched) {
	for i := range w.tables {
		if t := &w.tables[i]; t.columns != nil {
			h.logged.Store(t.name, true)
		}
	}
	for _, pattern := range w.patterns {
		for _, t := range w.matched {
			if pattern.Matches(t.schema, t.table, w.fold) {
				h.logged.Store(pattern, true)
				break
			}
		}
	}
}

// publish shows the findings about the server being read in the status and the metrics, and logs the changes.
func (h *health) publish(s *Server, report *servercheck.Report, more ...servercheck.Finding) {
	var before, warnings []problem.Problem
	var labels []string
	var stale *problem.Problem
	staleAt, counts := 0, map[string]float64{}
	for _, f := range slices.Concat(report.Findings, more) {
		if f.Severity < servercheck.Warning {
			continue
		}
		p := warningAt(s, f)
		warnings = append(warnings, p)
		counts[strings.ToLower(strings.ReplaceAll(f.Name, " ", "_"))]++
		if f.Severity == servercheck.Stale || f.Severity == servercheck.Idle {
			stale, staleAt = &p, len(warnings)-1
		}
	}
	if stale != nil { // the relay reports Stale too, and should list the cause once
		warnings[staleAt] = stale.Following([]problem.Code{problem.SourceStale, problem.MySQLUnavailable}, problem.Implied)
	}

	h.reader.setStatus(func(status *Status) {
		before = status.Warnings
		status.Warnings, status.Stale = warnings, stale
		status.ReplicaDelay = report.Delay
		status.Idle = rank(report) == servercheck.Idle
		for label := range counts {
			if !slices.Contains(h.labels, label) {
				h.labels = append(h.labels, label)
			}
		}
		labels = slices.Clone(h.labels)
	})
	for _, label := range labels { // outside the lock: a new label waits for a scrape, which may wait for the status
		h.reader.metrics.warnings.WithLabelValues(label).Set(counts[label])
	}
	h.reader.metrics.replicaDelay.Set(report.Delay.Seconds())

	for _, w := range warnings {
		if !slices.ContainsFunc(before, func(old problem.Problem) bool { return old.What == w.What }) {
			h.reader.log.Warn("source check found a problem", "problem", quote.Terminal(w.What),
				"see", "outbox-relay status")
		}
	}
	if len(before) > 0 && len(warnings) == 0 {
		h.reader.log.Info("source checks pass again", "address", s.Address)
	}
}

// inspectAt is inspect on a connection of its own.
func (h *health) inspectAt(ctx context.Context, l mysqlconn.Login) (*Server, *servercheck.Report, error) {
	c, err := Dial(ctx, l)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	return h.inspect(c)
}
