package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/display"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
)

func (a *cli) checkpointCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "checkpoint", Short: "Show, set, move or remove the checkpoint",
		Long: `The checkpoint is the binlog position up to which Kafka has acknowledged every record. After a restart, the
relay resumes from there. The setting checkpoint.store selects where it is kept: in a file, a MySQL table or
a Kafka topic.`,
		Args: noArgs, RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	var asJSON bool
	var source string
	var sink sinkChoice
	show := &cobra.Command{
		Use: "show", Short: "Show the stored position", Args: noArgs,
		Long: `Show the position from which the relay would resume after a restart. This works whether or not the relay is
running. A running relay may be a few seconds ahead of its checkpoint.`,
		RunE: func(*cobra.Command, []string) error { return a.showCheckpoints(source, sink, asJSON) },
	}
	show.Flags().BoolVar(&asJSON, "json", false, "print the checkpoint as JSON")
	show.Flags().Var(&sink, "sink", "show the checkpoint of this sink: kafka or stdout (default kafka, or stdout if\n"+
		"only that checkpoint exists)")
	sourceFlag(show, &source, "by default, all sources")
	c.AddCommand(show, a.checkpointSetCommand(), a.checkpointMoveCommand(), a.checkpointResetCommand())
	return c
}

// sinkChoice is the flag that selects the checkpoint of Kafka runs or that of stdout runs. It is empty if not given.
type sinkChoice string

func (s *sinkChoice) String() string { return string(*s) }
func (s *sinkChoice) Type() string   { return "string" }

func (s *sinkChoice) Set(value string) error {
	if value != "kafka" && value != "stdout" {
		return errors.New("use kafka or stdout")
	}
	*s = sinkChoice(value)
	return nil
}

// read returns the selected checkpoint and its location. The default is that of Kafka runs, unless only stdout runs
// have saved one.
func (s *sinkChoice) read(ctx context.Context, cfg *config.Config) (*checkpoint.Checkpoint, string, error) {
	if *s == "stdout" {
		return readStdoutCheckpoint(ctx, cfg)
	}
	c, err := setup.ReadCheckpoint(ctx, cfg)
	if *s == "" && errors.Is(err, checkpoint.ErrNotFound) {
		if c, location, err := readStdoutCheckpoint(ctx, cfg); isStored(err) {
			return c, location, err
		}
	}
	return c, setup.StoreLocation(cfg), err
}

func readStdoutCheckpoint(ctx context.Context, cfg *config.Config) (*checkpoint.Checkpoint, string, error) {
	cfg = setup.ForStdout(cfg)
	c, err := setup.ReadCheckpoint(ctx, cfg)
	return c, setup.StoreLocation(cfg) + " (stdout runs only)", err
}

// isStored reports whether the outcome of a load shows that a checkpoint was saved, usable or not.
func isStored(err error) bool {
	return err == nil || errors.Is(err, checkpoint.ErrLost) || errors.Is(err, checkpoint.ErrDamaged) ||
		errors.Is(err, checkpoint.ErrForeign) || errors.Is(err, checkpoint.ErrVersion)
}

// shownCheckpoint is the JSON of checkpoint show.
type shownCheckpoint struct {
	Name           string    `json:"name"`
	Place          string    `json:"place"`
	GTIDSet        string    `json:"gtid_set"`
	Transactions   uint64    `json:"transactions"`
	SourceUUID     string    `json:"source_uuid"`
	BinlogFile     string    `json:"binlog_file"`
	BinlogPosition uint64    `json:"binlog_position"`
	Tables         []string  `json:"tables"`
	Paused         time.Time `json:"paused,omitzero"`
	FencingToken   uint64    `json:"fencing_token"`
	Instance       string    `json:"instance"`
	Time           time.Time `json:"time"`
	// KafkaCluster is the id of the cluster that earlier rows went to.
	KafkaCluster string `json:"kafka_cluster,omitempty"`
	// Kind is that of GTIDSet, unless it holds MySQL's GTIDs. Only those are counted in Transactions.
	Kind gtid.Kind `json:"kind,omitempty"`
	// Polling is set in poll mode, which has no position.
	Polling bool `json:"polling,omitempty"`
	// Begun are transactions outside the set of which some rows are published.
	Begun []checkpoint.Begun `json:"begun,omitempty"`
	// Skips are the operator's skips that the position has not passed yet.
	Skips []checkpoint.Skip `json:"skips,omitempty"`
	// Stalled says what is published beyond the position, and TopicSkips which waiting rows were given up.
	Stalled    *checkpoint.Stalled    `json:"stalled,omitempty"`
	TopicSkips []checkpoint.TopicSkip `json:"topic_skips,omitempty"`
	// Snapshot is the progress of the snapshot.
	Snapshot *checkpoint.Snapshot `json:"snapshot,omitempty"`
	// PossibleLosses record that rows may be missing from Kafka.
	PossibleLosses []status.PossibleLoss `json:"possible_losses,omitempty"`
	// UpdatedRows have an UPDATE that is not published.
	UpdatedRows []status.UpdatedRows `json:"updated_rows,omitempty"`
	Problems    []problem.Problem    `json:"problems,omitempty"`

	resumeCommand string
}

func (a *cli) showCheckpoints(source string, sink sinkChoice, asJSON bool) error {
	cfg, asked, err := a.loadSources(source)
	if err != nil {
		return err
	}
	ctx, stop := interruptible()
	defer stop()
	var all []shownCheckpoint
	var listed []any // all, with a shownFailure in the place of each source that has failed
	var errs []error
	for _, one := range asked {
		c, location, err := sink.read(ctx, one)
		answered := isStored(err) || errors.Is(err, checkpoint.ErrNotFound)
		if err != nil && len(asked) > 1 {
			err = fmt.Errorf("%s: %s", one.Name, status.Sentence(err))
		}
		if err != nil {
			if answered {
				err = badNews{err}
			}
			errs, listed = append(errs, err), append(listed, failureOf(a.command, one.Name, err))
			continue
		}
		shown := shownCheckpoint{
			Name: one.Name, Place: location, GTIDSet: c.GTIDSet.String(), Transactions: c.GTIDSet.Count(),
			SourceUUID: c.SourceUUID, BinlogFile: c.BinlogFile, BinlogPosition: c.BinlogPosition, Tables: c.Tables,
			Paused: c.Paused, FencingToken: c.FencingToken, Instance: c.Instance, Time: c.Time,
			Begun: c.Begun, Skips: c.Skips, Snapshot: c.Snapshot, Polling: c.Polling, KafkaCluster: c.KafkaCluster,
			Stalled: c.Stalled, TopicSkips: c.TopicSkips,
			resumeCommand: a.adviceFor(cfg, one).CompleteAdvice("outbox-relay resume"),
		}
		if kind := c.GTIDSet.Kind(); kind != gtid.KindMySQL {
			shown.Kind, shown.Transactions = kind, 0
		}
		shown.addProblems(c, a.adviceFor(cfg, one).CompleteAdvice)
		all, listed = append(all, shown), append(listed, shown)
	}
	switch {
	case asJSON && len(asked) > 1:
		errs = append(errs, writeJSON(a.out, listed))
	case asJSON && len(all) == 1:
		errs = append(errs, writeJSON(a.out, all[0]))
	case asJSON:
	default:
		for i := range all {
			if i > 0 {
				fmt.Fprintln(a.out)
			}
			errs = append(errs, printStored(a.out, &all[i], time.Now()))
		}
	}
	return errors.Join(errs...)
}

// addProblems adds what c stores about rows that Kafka may lack. complete adds flags to a command.
func (s *shownCheckpoint) addProblems(c *checkpoint.Checkpoint, complete func(string) string) {
	for _, p := range stored.Problems(c) {
		s.Problems = append(s.Problems, p.Completed(complete))
	}
	for _, l := range c.Losses {
		s.PossibleLosses = append(s.PossibleLosses, status.DescribeLoss(l, complete))
	}
	for _, n := range c.Updated {
		s.UpdatedRows = append(s.UpdatedRows, status.DescribeUpdated(&n, complete))
	}
}

func printStored(w io.Writer, s *shownCheckpoint, now time.Time) error {
	var problems strings.Builder
	display.Problems(&problems, s.Problems)
	if _, err := io.WriteString(w, problems.String()); err != nil {
		return err
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	line := func(name, format string, args ...any) {
		fmt.Fprintf(t, "%s\t%s\n", name, quote.Terminal(fmt.Sprintf(format, args...)))
	}
	line("relay", "%s, in %s", s.Name, s.Place)
	switch {
	case s.Polling:
		line("mode", "poll: progress is kept in the outbox tables")
	case s.Kind != "":
		line("position", "%s", s.GTIDSet)
		line("kind", "%s", s.Kind)
	default:
		for i, part := range strings.Split(s.GTIDSet, ",") {
			line([]string{"position", ""}[min(i, 1)], "%s", part)
		}
		line("transactions", "%d", s.Transactions)
	}
	for _, b := range s.Begun {
		line("partial", "%s, %d of its rows published", b.GTID, b.Rows)
	}
	for _, skip := range s.Skips {
		line("skip", "%s %s", skip.Position, skip.Table)
	}
	for _, skip := range s.TopicSkips {
		line("skip", "topic %s through %s", skip.Topic, skip.Through)
	}
	if x := s.Stalled; x != nil {
		for _, waiting := range x.Waiting {
			line("stalled", "%s", strings.Join(waiting.Topics, ", "))
		}
		line("other topics", "published through %s", x.Through)
	}
	printSnapshot(line, s.Snapshot)
	if s.BinlogFile != "" {
		line("binlog", "%s:%d of server %s", s.BinlogFile, s.BinlogPosition, s.SourceUUID)
	}
	line("tables", "%s", strings.Join(s.Tables, ", "))
	if s.KafkaCluster != "" {
		line("kafka", "cluster %s", s.KafkaCluster)
	}
	if !s.Paused.IsZero() {
		line("paused", "since %s; continue with %s", s.Paused.Format(time.RFC3339), s.resumeCommand)
	}
	line("saved", "%s, %s ago, by %s (fencing token %d)", s.Time.Format(time.RFC3339), quote.Span(now.Sub(s.Time)),
		s.Instance, s.FencingToken)
	return t.Flush()
}

// printSnapshot tells how far the reading of rows that exist has come; x may be nil.
func printSnapshot(line func(string, string, ...any), x *checkpoint.Snapshot) {
	switch {
	case x == nil:
		return
	case x.Reading():
		line("snapshot", "started %s, %s published, %s left; the binlog follows",
			x.Started.Format(time.RFC3339), quote.Count(x.Rows(), "row"), quote.Count(len(x.Tables), "table"))
	default:
		line("snapshot", "ended, %s published; the binlog is not yet past its end", quote.Count(x.Rows(), "row"))
	}
	for _, t := range x.Done {
		line("", "%s, %s, complete", t.Table, quote.Count(t.Rows, "row"))
	}
	for _, t := range x.Tables {
		if len(t.After) == 0 {
			line("", "%s, not started", t.Table)
			continue
		}
		line("", "%s, %s, by %s up to %s of %s", t.Table,
			quote.Count(t.Rows, "row"), strings.Join(t.Key, ", "), t.After, t.Until)
	}
}
