package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/timearg"
	"outbox-relay/router"
)

const (
	progressInterval = 2 * time.Second
	// historyMemory is the garbage collector's target, unless GOMEMLIMIT sets one.
	historyMemory = 72 << 20
)

// historyCommand is what verify, trace and replay share.
type historyCommand struct {
	*cli

	source, since, until, table string
	ids, key                    string
	asJSON, yes, debezium       bool
	removedTables               bool // also read those that a possible loss names
	selection                   outboxread.Selection
	whole                       *config.Config
	sources                     []*config.Config // all of the configuration, whatever --source says
	progress                    outboxread.Progress
	printing                    sync.Mutex // for the lines of progress
}

func (h *historyCommand) commonFlags(c *cobra.Command) {
	sourceFlag(c, &h.source, "by default, all sources in turn")
	c.Flags().StringVar(&h.table, "table", "", "only this schema.table, or the tables that match this pattern")
	c.Flags().StringVar(&h.selection.TimeColumn, "time-column", "",
		"the column that holds the time when a row was written (default created_at)")
	c.Flags().BoolVar(&h.asJSON, "json", false, "print one JSON object per source")
}

func (h *historyCommand) rangeFlags(c *cobra.Command) {
	c.Flags().StringVar(&h.since, "since", "", "only rows written since this time: "+timearg.Forms)
	c.Flags().StringVar(&h.until, "until", "", "only rows written before this time")
	c.Flags().StringVar(&h.selection.Where, "where", "", "only rows in the table that match this SQL condition")
	c.Flags().StringVar(&h.ids, "ids", "", "only the rows with these ids, such as 4,7..9")
	c.Flags().StringVar(&h.key, "key", "",
		"the columns that --ids refers to, such as region/seq for the id eu/17, or\n"+
			"COLUMN:$.PATH (default id)")
	yesFlag(c, &h.yes, "publish without asking")
}

// parseSelection completes h.selection from the flags.
func (h *historyCommand) parseSelection(c *cobra.Command) (err error) {
	// An unset shell variable must not widen the selection.
	c.Flags().Visit(func(f *pflag.Flag) {
		if f.Value.String() == "" {
			err = fmt.Errorf("--%s is empty", f.Name)
		}
	})
	s, now := &h.selection, time.Now()
	if err == nil && h.since != "" {
		s.Since, err = timearg.Parse(h.since, now)
	}
	if err == nil && h.until != "" {
		s.Until, err = timearg.Parse(h.until, now)
	}
	if err == nil && h.table != "" {
		s.Table, err = router.ParseTableName(h.table)
	}
	if err == nil && h.ids+h.key != "" {
		s.IDs, err = h.parseIDs()
	}
	switch {
	case err != nil:
		return err
	case s.Since.After(now):
		return fmt.Errorf("--since %s is in the future", s.Since.Format(time.RFC3339))
	case h.until != "" && !s.Until.After(s.Since):
		return errors.New("--until must be later than --since")
	case s.Where != "":
		return outboxread.CheckWhere(s.Where)
	}
	return nil
}

// parseIDs returns the rows that --ids and --key name.
func (h *historyCommand) parseIDs() (*outboxread.IDSelection, error) {
	switch {
	case h.ids == "":
		return nil, errors.New("--key needs --ids")
	case h.selection.Where+h.until != "":
		return nil, errors.New("--ids already selects the rows; leave out --where and --until")
	}
	ids, err := loss.ParseIDs(h.ids)
	if err != nil {
		return nil, fmt.Errorf("--ids: %w", err)
	}
	rows := loss.Rows{IDs: ids}
	if h.key != "" {
		rows.Key = loss.SplitID(strings.ReplaceAll(h.key, ",", "/"))
	}
	misfits := func(id string) bool { return len(loss.SplitID(id)) != max(len(rows.Key), 1) }
	if slices.ContainsFunc(ids.Texts, misfits) || len(ids.Spans) > 0 && len(rows.Key) > 1 {
		return nil, errors.New("--ids needs one value for each column of --key, as in --key region/seq --ids eu/17; " +
			"write a slash within a value as %2F")
	}
	return outboxread.NewIDSelection(rows), nil
}

// each calls do for every selected source, also after one has failed. With --json, a source that fails before it has
// printed its result gets a shownFailure instead.
func (h *historyCommand) each(c *cobra.Command, do func(context.Context, *inspect.Inspector) error) error {
	if err := h.parseSelection(c); err != nil {
		return usageError{err}
	}
	cfg, relays, err := h.loadSources(h.source)
	if err != nil {
		return err
	}
	defer limitHistoryMemory()()
	ctx, stop := interruptible()
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	h.whole, h.sources = cfg, cfg.Each()
	h.progress.Print = h.printProgress
	var errs []error
	covered := false
	for _, one := range relays {
		if len(relays) > 1 && !h.asJSON {
			fmt.Fprintln(h.out, "source", one.Name)
		}
		if h.debezium { // it uses no stored position, so a server without GTIDs needs no setting
			one.Source.Position = config.PositionFile
		} else if h.removedTables {
			one = inspect.WithRemovedTables(ctx, one)
		}
		written := h.jsonWrites()
		source, err := inspect.Open(ctx, one, &h.progress)
		if err == nil {
			// The tables of a source may all be dropped, or hidden from the account, while its binlog has their rows.
			if found := source.Covers(h.selection); found || h.table == "" && len(relays) > 1 {
				covered, err = covered || found, do(ctx, source)
			} else if len(relays) > 1 && !h.asJSON {
				fmt.Fprintln(h.out, "none of this source's tables matches --table")
			}
			source.Close()
		}
		interruption := context.Cause(ctx)
		if interruption != nil {
			err = errors.Join(interruption, err)
		}
		h.printFailure(written, one.Name, err)
		if interruption != nil {
			return err
		}
		if err != nil && len(h.sources) > 1 {
			err = fmt.Errorf("source %s: %w", one.Name, err)
		}
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil || covered {
		return err
	}
	return errors.New(`no table matches the rules and --table; see "outbox-relay check"`)
}

// limitHistoryMemory sets the garbage collector's target, and returns the function that restores it.
func limitHistoryMemory() (restore func()) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	limit := debug.SetMemoryLimit(historyMemory)
	percent := debug.SetGCPercent(400) // decoding records makes much garbage
	return func() {
		debug.SetGCPercent(percent)
		debug.SetMemoryLimit(limit)
	}
}

// withProgress prints the progress to standard error while work runs. It is not a method, because GoReleaser parses
// this package, and fails on a generic method unless GoReleaser itself was built with Go 1.27.
func withProgress[T any](h *historyCommand, work func() (T, error)) (T, error) {
	defer h.showProgress()()
	return work()
}

// showProgress prints the progress to standard error until done is called.
func (h *historyCommand) showProgress() (done func()) {
	return async.Start(context.Background(), func(ctx context.Context) {
		for backoff.Sleep(ctx, progressInterval) == nil {
			h.printProgress(h.progress.String())
		}
	})
}

func (h *historyCommand) printProgress(line string) {
	h.printing.Lock()
	defer h.printing.Unlock()
	printEscaped(h.err, line)
}

// relayOf returns the relay of a source that each has opened.
func (h *historyCommand) relayOf(source *inspect.Inspector) relayClient {
	i := slices.IndexFunc(h.sources, func(cfg *config.Config) bool { return cfg.Name == source.Name() })
	return relayClient{whole: h.whole, source: h.sources[i]}
}

// approve returns nil if the operator agrees to publish.
func (h *historyCommand) approve(ctx context.Context) error {
	switch {
	case h.yes:
	case !isTerminal(os.Stdin):
		return usageError{errors.New("nothing was published, because there is no terminal on which to ask for " +
			"confirmation; add --yes")}
	case !confirm(ctx, h.err):
		return errors.New("nothing was published")
	}
	return nil
}

// shownRange is the time range in JSON.
type shownRange struct {
	Source string    `json:"source"`
	Since  time.Time `json:"since,omitzero"`
	Until  time.Time `json:"until,omitzero"`
}

func (h *historyCommand) shownRange(source *inspect.Inspector) shownRange {
	return shownRange{source.Name(), h.selection.Since, h.selection.Until}
}

// text returns the range as the end of a sentence.
func (r shownRange) text() (text string) {
	if !r.Since.IsZero() {
		text += " since " + r.Since.Format(time.RFC3339)
	}
	if !r.Until.IsZero() {
		text += " until " + r.Until.Format(time.RFC3339)
	}
	return text
}
