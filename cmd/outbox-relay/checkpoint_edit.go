package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/timearg"
)

// checkpointEdit is one run of "checkpoint set" or "checkpoint reset".
type checkpointEdit struct {
	cli                  *cli
	source               string
	sink                 sinkChoice
	offline, dryRun, yes bool
	to                   *gtid.Set // nil for a reset
	since                time.Time // of --time, or zero
	rewind               edit.Rewind

	whole   *config.Config // with all sources
	cfg     *config.Config
	old     *checkpoint.Checkpoint // nil if there is none or it cannot be read
	loadErr error                  // why old is nil

	server    *binlog.Server // on which to was resolved; nil if offline or after serverErr
	serverErr error
	move      *edit.Move // nil for a reset
	successor string     // where the checkpoint that a reset removes has moved to, or empty

	// Without --sink, the checkpoint of stdout runs is removed, so that they start from the changed one.
	dropStdout bool
	oldStdout  *checkpoint.Checkpoint // nil if there is none or it cannot be read
}

const editHelp = `

The command prints the previous position and how to undo the change. On a terminal, it asks for
confirmation.`

func (a *cli) checkpointSetCommand() *cobra.Command {
	e := &checkpointEdit{cli: a}
	var since string
	c := e.withFlags(&cobra.Command{
		Use: "set POSITION | --time TIME", Short: "Set the stored position",
		Long: `Change the position from which the relay resumes. To publish recent rows again, use --time. To get past a
halt, use "outbox-relay fix" or "outbox-relay skip" instead.

The next run continues after POSITION, which is a GTID set (such as 0-1-42 on MariaDB), or with
source.position: file, a file and offset such as binlog.000003:1234. Transactions that you add to the
position are never published. Transactions that you remove from it are published again.

The relay records a possible loss unless the previous checkpoint and the source prove that no unpublished
row is skipped. The column layouts that the checkpoint remembers are dropped. A damaged checkpoint can be
replaced too.` + editHelp,
		Args: func(c *cobra.Command, args []string) error {
			if timed := c.Flags().Changed("time"); timed && len(args) > 0 || !timed && len(args) != 1 {
				return usageError{errors.New("checkpoint set takes one GTID set, in quotes, or --time")}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) (err error) {
			if len(args) == 0 {
				return e.runRewind(since)
			}
			if e.to, err = gtid.ParseSet(args[0]); err != nil {
				return usageError{fmt.Errorf("the GTID set cannot be read: %w", err)}
			}
			return e.run()
		},
	})
	c.Flags().StringVar(&since, "time", "", "rewind to this commit time, so that the rows committed since then are "+
		"published\n"+
		"again, in order. The checkpoint never moves forward. The time can be\n"+timearg.Forms)
	return c
}

func (a *cli) checkpointResetCommand() *cobra.Command {
	e := &checkpointEdit{cli: a}
	return e.withFlags(&cobra.Command{
		Use: "reset", Short: "Remove the stored position", Args: noArgs,
		Long: `Remove the checkpoint, even if it is damaged. The next run starts at source.start, so any unpublished rows
from before that point will never be published.` + editHelp,
		RunE: func(*cobra.Command, []string) error { return e.run() },
	})
}

func (e *checkpointEdit) withFlags(c *cobra.Command) *cobra.Command {
	c.Flags().BoolVar(&e.offline, "offline", false, "do not check the position or the leader lease on the source")
	c.Flags().BoolVar(&e.dryRun, "dry-run", false, "show the effect and change nothing; works while a relay runs")
	yesFlag(c, &e.yes, "do not ask for confirmation on a terminal")
	c.Flags().Var(&e.sink, "sink", "change only the checkpoint of this sink: kafka or stdout (default both)")
	sourceFlag(c, &e.source, "required if there are several")
	return c
}

func (e *checkpointEdit) run() (err error) {
	if e.whole, err = e.cli.load(); err != nil {
		return err
	}
	if e.cfg, err = chooseOne(e.whole, e.source); err != nil {
		return err
	}
	ctx, stop := interruptible()
	defer stop()
	if e.sink == "stdout" {
		e.cfg = setup.ForStdout(e.cfg)
	}
	if err := e.resolve(ctx); err != nil {
		return err
	}
	var editor, stdoutEditor *edit.Editor
	if e.dryRun {
		e.old, e.loadErr = setup.ReadCheckpoint(ctx, e.cfg)
	} else {
		if editor, err = edit.Open(ctx, e.cfg, e.offline); err != nil {
			return err
		}
		defer editor.Close()
		if e.sink == "" {
			if stdoutEditor, err = edit.Open(ctx, setup.ForStdout(e.cfg), e.offline); err != nil {
				return err
			}
			defer stdoutEditor.Close()
		}
		e.old, e.loadErr = editor.Load(ctx)
	}
	if !e.replaceable() {
		return e.loadErr
	}
	if !e.since.IsZero() {
		if e.to, err = e.rewind.From(e.old); err != nil {
			return err
		}
	}
	if err := e.planMove(ctx); err != nil {
		return fmt.Errorf("nothing was changed: cannot compare the previous position with the source: %w", err)
	}
	e.findSuccessor(ctx)
	if e.sink == "" {
		e.oldStdout, err = setup.ReadCheckpoint(ctx, setup.ForStdout(e.cfg))
		e.dropStdout = isStored(err) // an account that may not read it has made no stdout run
	}
	switch {
	case e.to == nil && !isStored(e.loadErr) && !e.dropStdout:
		printEscaped(e.cli.out, "there is no checkpoint in "+setup.StoreLocation(e.cfg))
	case e.dryRun:
		printEscaped(e.cli.out, e.headline("would be"))
		printEscaped(e.cli.out, append(e.effects(), "dry run: nothing was changed")...)
	default:
		return e.apply(ctx, editor, stdoutEditor)
	}
	return nil
}

// findSuccessor notices a reset of the old store after a move: --set leads away from the configured store, and that
// one has a checkpoint which is no older.
func (e *checkpointEdit) findSuccessor(ctx context.Context) {
	if e.to != nil || e.old == nil || e.sink == "stdout" {
		return
	}
	plain := cli{out: io.Discard, err: io.Discard, file: e.cli.file, command: e.cli.command}
	for _, set := range e.cli.sets {
		if !strings.HasPrefix(set, "checkpoint.") && !strings.HasPrefix(set, "kafka.") {
			plain.sets = append(plain.sets, set)
		}
	}
	cfg, err := plain.loadOne(e.source)
	if err != nil || setup.StoreLocation(cfg) == setup.StoreLocation(e.cfg) {
		return
	}
	if c, err := setup.ReadCheckpoint(ctx, cfg); err == nil && !c.Time.Before(e.old.Time) {
		e.successor = setup.StoreLocation(cfg)
	}
}

// resolve completes the new position from the source, and refuses one that no relay could continue from.
func (e *checkpointEdit) resolve(ctx context.Context) error {
	if e.to != nil && e.cfg.Source.Polls() {
		return errors.New("poll mode has no position; to publish a row again, set it back to pending")
	}
	if !e.since.IsZero() {
		return e.findRewind(ctx)
	}
	if e.to == nil || e.offline {
		return nil
	}
	e.to, e.server, e.serverErr = edit.ResolvePosition(ctx, e.cfg, e.to)
	refusal, ok := errors.AsType[*binlog.SourceError](e.serverErr)
	if ok && (refusal.Reason == binlog.ReasonPositionKind || refusal.Reason == binlog.ReasonBinlogReset) {
		return errors.New("nothing was changed (--offline skips this check): " + refusal.Detail)
	}
	return nil
}

// planMove fails if a move back cannot be compared with the server, since another attempt may avoid its possible loss.
func (e *checkpointEdit) planMove(ctx context.Context) error {
	if e.to == nil {
		return nil
	}
	e.move = &edit.Move{Config: e.cfg, Old: e.old, LoadErr: e.loadErr, To: e.to, Server: e.server}
	err := e.move.Compare(ctx)
	if !e.dryRun {
		err = cmp.Or(err, e.serverErr)
	}
	if !e.move.Back() {
		return ctx.Err()
	}
	return err
}

// replaceable reports whether the command may go ahead after the load. A store that could not be reached may hold a
// good checkpoint. Only a reset removes one of another relay or of a newer version.
func (e *checkpointEdit) replaceable() bool {
	if errors.Is(e.loadErr, checkpoint.ErrForeign) || errors.Is(e.loadErr, checkpoint.ErrVersion) {
		return e.to == nil
	}
	return isStored(e.loadErr) || errors.Is(e.loadErr, checkpoint.ErrNotFound)
}

func (e *checkpointEdit) apply(ctx context.Context, editor, stdoutEditor *edit.Editor) (err error) {
	effects := e.effects()
	if !e.yes && isTerminal(os.Stdin) {
		printEscaped(e.cli.err, e.headline("will be"))
		printEscaped(e.cli.err, effects...)
		if !confirm(ctx, e.cli.err) {
			return errors.New("canceled: nothing was changed")
		}
		effects = nil
	}
	if e.to == nil {
		err = editor.Remove(ctx)
	} else {
		err = editor.Save(ctx, e.move.Checkpoint())
	}
	if err != nil {
		return err
	}
	printEscaped(e.cli.out, e.headline("is"))
	printEscaped(e.cli.out, append(effects, e.undo()...)...)
	if e.dropStdout {
		return stdoutEditor.Remove(ctx)
	}
	return nil
}

func (e *checkpointEdit) headline(verb string) string {
	subject := "the checkpoint in " + setup.StoreLocation(e.cfg) + " " + verb
	if e.to != nil {
		return subject + " set"
	}
	if e.successor != "" {
		return subject + " removed; the relay continues from the one in " + e.successor
	}
	if e.cfg.Source.Polls() {
		return subject + " removed; the next run publishes every pending row"
	}
	start := cmp.Or(e.cfg.Source.Start, "not set yet")
	return fmt.Sprintf("%s removed; the next run starts at source.start (%s)", subject, start)
}

// effects describes what the change does to rows, one line each.
func (e *checkpointEdit) effects() []string {
	from, previous := new(gtid.Set), "none"
	switch {
	case e.old != nil:
		from, previous = e.old.GTIDSet, cmp.Or(e.old.GTIDSet.String(), "empty")
	case !errors.Is(e.loadErr, checkpoint.ErrNotFound):
		previous = fmt.Sprintf("unknown, as is the progress of any unfinished snapshot (%v)", e.loadErr)
	case e.oldStdout != nil:
		from, previous = e.oldStdout.GTIDSet, e.oldStdout.GTIDSet.String()+" (stdout runs only)"
	}
	lines := []string{"previous position: " + previous}
	if e.dropStdout {
		lines = append(lines, "the separate checkpoint of --sink stdout is removed, so stdout runs also follow this change")
	}
	if e.successor != "" {
		return lines
	}
	inSnapshot := e.old != nil && e.old.Snapshot.Reading()
	if e.to == nil {
		if !e.cfg.Source.Polls() {
			lines = append(lines, "warning: unpublished rows "+leftOutBy(e.cfg.Source.Start)+" will never be published")
		}
		if inSnapshot {
			lines = append(lines, "warning: the unfinished snapshot is dropped, and an undo does not restore it")
		}
		for _, p := range stored.Problems(e.old) {
			lines = append(lines, "warning: this problem will no longer be reported: "+p.What)
		}
		return lines
	}
	lines = append(lines, "new position: "+cmp.Or(e.to.String(), "empty"))
	list := func(what string, set *gtid.Set) {
		if set.Kind() != gtid.KindMySQL { // its numbers do not count transactions
			lines = append(lines, what+": "+set.String())
		} else if !set.IsEmpty() {
			lines = append(lines, fmt.Sprintf("%s: %s: %s", what, quote.Count(set.Count(), "transaction"), set))
		}
	}
	switch {
	case e.old == nil && e.oldStdout == nil:
		list("treated as already published", e.to)
	case from.Kind() != e.to.Kind() && !from.IsEmpty() && !e.to.IsEmpty():
		lines = append(lines, "warning: positions of different kinds cannot be compared, "+
			"so rows may be skipped or duplicated")
	default:
		list("never to be published", gtid.Minus(e.to, from))
		list("to be published (again)", gtid.Minus(from, e.to))
	}
	if inSnapshot {
		lines = append(lines, "the relay will first complete the unfinished snapshot")
	}
	if e.since.IsZero() {
		lines = append(lines, likelyMistakes(e.to)...)
	} else {
		lines = append(lines, e.rewindEffects()...)
	}
	if l := e.move.Loss(); l != nil {
		lines = append(lines, "warning: this records a possible loss: "+l.Detail)
	}
	if e.offline {
		return lines
	}
	server := e.server
	if server == nil {
		return append(lines, "warning: cannot compare the position with the source: "+e.serverErr.Error())
	}
	list("warning: not executed on "+server.Address+", so the relay will halt or skip future rows",
		gtid.Minus(e.to, server.Executed))
	effect := ", so they cannot be read"
	if e.cfg.Source.BinlogDir != "" {
		effect = ", so they must be in source.binlog_dir (run outbox-relay check)"
	}
	list("warning: purged on "+server.Address+effect, gtid.Minus(server.Purged, e.to))
	return lines
}

// leftOutBy says which rows a start without a checkpoint leaves out.
func leftOutBy(start string) string {
	switch start {
	case config.StartLatest:
		return "committed before the next run"
	case config.StartSnapshot:
		return "that are deleted before the next run reads them"
	case config.StartEarliest:
		return "in purged binlogs"
	}
	return "from before source.start"
}

// likelyMistakes warns of an empty position, and of a single GTID given as if it stood for all before it.
func likelyMistakes(to *gtid.Set) (warnings []string) {
	if to.IsEmpty() {
		return []string{"warning: an empty position publishes everything in the binlogs again"}
	}
	for r := range to.Ranges() {
		if !to.Contains(gtid.GTID{UUID: r.UUID, Tag: r.Tag, Number: 1}) {
			meant := to.Clone()
			r.First = 1
			meant.AddRange(r)
			return []string{"warning: a position must list the earlier transactions too; did you mean " +
				meant.String() + "?"}
		}
	}
	return nil
}

// undo returns the lines with the command that restores the previous positions.
func (e *checkpointEdit) undo() []string {
	flags, notes := e.storeFlags()
	var commands []string
	add := func(arguments string) { commands = append(commands, "outbox-relay checkpoint "+arguments+flags) }
	switch {
	case e.old != nil && e.old.Polling:
		return nil
	case e.old != nil:
		add("set " + quote.Shell(e.old.GTIDSet.String()))
	case isStored(e.loadErr):
		return nil
	case e.to != nil:
		add("reset")
	}
	if e.oldStdout != nil {
		add("set " + quote.Shell(e.oldStdout.GTIDSet.String()) + " --sink stdout")
	}
	if len(commands) == 0 {
		return nil
	}
	return append(notes, "undo with: "+strings.Join(commands, " && "))
}

// storeFlags returns the flags that lead another command to the same store, and a note for each one left out.
func (e *checkpointEdit) storeFlags() (flags string, notes []string) {
	flag := func(name, value string) {
		if value != "" {
			flags += " --" + name + " " + quote.Shell(value)
		}
	}
	flags, secret := e.cli.configFlags(e.whole)
	flag("source", e.source)
	flag("sink", string(e.sink))
	for _, key := range secret {
		notes = append(notes, "the undo command also needs your --set "+key+", which may hold a secret")
	}
	if e.offline {
		flags += " --offline"
	}
	return flags, notes
}

func printEscaped(w io.Writer, lines ...string) {
	for _, line := range lines {
		fmt.Fprintln(w, quote.Terminal(line))
	}
}

// confirm asks on standard input. Anything but "y" or "yes" declines, as does the end of ctx.
func confirm(ctx context.Context, prompt io.Writer) bool {
	answer := ask(ctx, prompt, "Continue? [y/N] ")
	return answer == "y" || answer == "yes"
}

// ask returns the answer from standard input in lower case, or "" at the end of ctx.
func ask(ctx context.Context, prompt io.Writer, question string) string {
	fmt.Fprint(prompt, question)
	reply := make(chan string, 1)
	go func() { // ends with the line or with the process
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		reply <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return ""
	case line := <-reply:
		return line
	}
}
