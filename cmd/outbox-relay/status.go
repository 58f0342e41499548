package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/relay"
)

func (a *cli) statusCommand() *cobra.Command {
	var asJSON, live bool
	var source string
	var wait timeLimit
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the running relay",
		Long: `Show the role, readiness, lag, warnings, checkpoint and last error of the relay that runs on this machine
(http.address). For a halt or a possible loss it prints the commands that deal with it. It also works while the
configuration file is invalid. With --live it serves as a container's health check.

Exit codes: 0 every source is ready (publishing, or a healthy standby), 1 not ready or not running, 64 usage,
78 configuration.`,
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			return a.withRelay(source, func(cfg *config.Config) error {
				if live {
					wait.await(func() bool { return checkAlive(cfg.HTTP) == nil })
					return a.liveness(cfg)
				}
				wait.awaitReady(cfg, source)
				return a.status(cfg, source, asJSON)
			})
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print the JSON of /status")
	c.Flags().BoolVar(&live, "live", false, "only check that the process is alive (/healthz), even if halted or paused")
	c.Flags().Var(&wait, "wait", "first wait up to this long for the relay to start and be ready, such as 30s")
	sourceFlag(c, &source, "all if not given")
	return c
}

func (a *cli) liveness(cfg *config.Config) error {
	if err := checkAlive(cfg.HTTP); err != nil {
		return err
	}
	_, err := fmt.Fprintln(a.out, "alive")
	return err
}

func checkAlive(h config.HTTP) error {
	h.TokenFile = "" // /healthz needs none
	r, err := callRelay(h, http.MethodGet, "/healthz", statusTimeout)
	if err != nil {
		return err
	}
	if r.code != http.StatusOK {
		return fmt.Errorf("/healthz at http.address %s returns %s: %.300s", h.Address, r.status, r.body)
	}
	return nil
}

func (a *cli) status(cfg *config.Config, source string, asJSON bool) error {
	v, body, err := fetchStatus(cfg)
	if err != nil {
		return err
	}
	ready := v.Ready
	if source != "" {
		if err := only(v, source); err != nil {
			return err
		}
		var b bytes.Buffer
		if err := writeJSON(&b, v.Sources[0]); err != nil {
			return err
		}
		ready, body = v.Sources[0].Ready, b.Bytes()
	}
	if asJSON {
		_, err = a.out.Write(body)
	}
	for i := range v.Sources {
		if !asJSON && i > 0 {
			fmt.Fprintln(a.out)
		}
		if !asJSON && err == nil {
			err = printStatus(a.out, &v.Sources[i], time.Now())
		}
	}
	if err == nil && !ready {
		return errReported
	}
	return err
}

// only leaves the relay that --source names, or all if name is empty.
func only(v *relay.Overview, name string) error {
	if name == "" {
		return nil
	}
	for _, s := range v.Sources {
		if s.Name == name || s.Entry == name || s.Name == v.Name+"-"+name {
			v.Sources = []relay.Status{s}
			return nil
		}
	}
	return fmt.Errorf("the running relay has no source %s; restart it with this configuration", name)
}

// printStatus prints one fact per line. Text from rows and servers is escaped.
func printStatus(w io.Writer, s *relay.Status, now time.Time) error {
	var b strings.Builder
	line := labelled(&b, 0, 12)
	line("relay", "%s (%s), up %s", s.Name, s.Instance, ago(now, s.StartedAt))
	line("role", "%s", s.Role)
	switch {
	case s.Ready:
		line("ready", "yes")
	case s.Halt != nil:
		printHalt(line, s)
	default:
		printMessage(line, "ready", "no: "+s.Reason)
	}
	if s.Sink.Type != "" {
		line("sink", "%s", s.Sink.Type)
	}
	if app.Sink(s.Sink.Type) == app.SinkStdout {
		line("warning", "this run only prints records: nothing reaches Kafka, and a Kafka run cannot use its http.address")
	}
	printWarnings(line, s)
	if s.Role == relay.RoleActive {
		polling := s.Source.Mode == "poll"
		line("lag", "%.1f s, %s", s.LagSeconds, progressText(s))
		if delay := s.Source.ReplicaDelaySeconds; delay > 0 {
			line("replica", "%.0f s behind its own source", delay)
		}
		if s.PurgeNear != "" {
			printMessage(line, "purge near", s.PurgeNear)
		}
		switch src := s.Source; {
		case src.Searching:
			line("source", "connected to %s, which is searching its binlogs for the position", src.Address)
		case src.Connected && polling:
			line("source", "polling %s for %s", src.Address, ago(now, src.Since))
		case src.Connected:
			line("source", "connected to %s (%s) for %s", src.Address, src.ServerUUID, ago(now, src.Since))
		case !s.PausedSince.IsZero():
			line("source", "not connected: paused for %s", ago(now, s.PausedSince))
		default:
			line("source", "not connected for %s", ago(now, src.Since))
		}
		if x := s.Snapshot; x != nil {
			line("snapshot", "%s", snapshotText(x))
		}
		inFlight := fmt.Sprintf("%s, %d bytes", quantity(s.Sink.InFlightRecords, "record"), s.Sink.InFlightBytes)
		if !polling {
			inFlight += ", " + quantity(s.Sink.InFlightTransactions, "transaction")
		}
		line("in flight", "%s", inFlight)
		if n := s.Sink.ParkedKeys; n > 0 {
			line("parked", "%d keys, until outbox-relay dead-letter redrive publishes their dead letters", n)
		}
		for _, one := range s.Sink.Stalled {
			printMessage(line, "stalled", one)
		}
		printAudit(line, s.Audit)
		printStall(line, s.Stall)
		if !polling {
			printCheckpoint(line, s, now)
		}
	}
	if s.LastError == "" {
		line("last error", "none")
	} else if s.LastError != s.Halted && (s.ReloadError == "" || !strings.HasSuffix(s.LastError, s.ReloadError)) {
		printMessage(line, "last error", s.LastError)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// printHalt prints the cause, the fix, and last the choice that gives rows up.
func printHalt(line lineFunc, s *relay.Status) {
	h := s.Halt
	if h.GTID != "" {
		line("ready", "no: halted at transaction %s", h.GTID)
	} else {
		line("ready", "no: halted (%s)", h.Reason)
	}
	printMessage(line, "cause", h.Message)
	printMessage(line, "fix", h.Remedy)
	if h.Retrying {
		line("", "the relay keeps retrying")
	}
	if h.Command == "" {
		return
	}
	label, effect := "or", h.Effect
	if strings.HasPrefix(effect, "drop") || strings.Contains(effect, "possible loss") {
		label = "give up"
	}
	if strings.Contains(s.Halted, "with --dead-letter") {
		effect += " (or, with --dead-letter, send it to poison.topic)"
	}
	printMessage(line, label, "to "+effect+", run:", h.Command)
}

func printStall(line func(string, string, ...any), x *relay.StallStatus) {
	if x == nil {
		return
	}
	seconds := func(s float64) time.Duration { return (time.Duration(s) * time.Second).Round(time.Second) }
	for _, t := range x.Topics {
		note := ""
		if t.Recovered {
			note = "; the stall has ended"
		} else if len(t.Partitions) > 0 {
			note = fmt.Sprintf("; partitions %v", t.Partitions)
		}
		line("waiting", "%s: %s, the oldest for %s%s", t.Topic, quantity(t.Rows, "row"), seconds(t.OldestSeconds), note)
	}
	if x.OthersFlow {
		line("others", "the other topics are flowing")
	} else {
		line("others", "the other topics have stopped, because %s", x.Blocked)
	}
	if x.MarkingWaits {
		line("marking", "newer rows of all topics stay pending until the stall ends, even if they are published")
	}
	if x.RoomBytes != nil {
		line("room", "%.1f MiB left in the spool", float64(*x.RoomBytes)/(1<<20))
	}
	if x.HeadroomSeconds != nil {
		line("headroom", "the source keeps the waiting rows' binlog for another %s", seconds(*x.HeadroomSeconds))
	}
	if i := slices.IndexFunc(x.Topics, func(t relay.StalledTopic) bool { return t.SkipCommand != "" }); i >= 0 {
		printMessage(line, "give up", "if a topic will never exist, drop its waiting rows (or add --dead-letter) with:",
			x.Topics[i].SkipCommand)
	}
}

func printWarnings(line func(string, string, ...any), s *relay.Status) {
	printed := map[string]bool{}
	for _, l := range s.PossibleLosses {
		printed[l.Warning()] = true
		printMessage(line, "warning", fmt.Sprintf("possible loss %s (%s): %s", l.ID, l.Reason, l.Message))
		if l.Repeat != "" {
			line("  on a mirror", "stop the relay, and repeat the last hour in order: %s", l.Repeat)
		}
		line("  find rows", "%s", l.Verify)
		if l.Repair != "" {
			line("  publish", "%s", l.Repair)
		}
		line("  afterwards", "%s", l.Dismiss)
	}
	for _, u := range s.UpdatedRows {
		printed[u.Warning()] = true
		printMessage(line, "warning", u.Message)
		if u.Publish != "" {
			line("  publish", "%s", u.Publish)
		}
		if u.Verify != "" {
			line("  find rows", "%s", u.Verify)
		}
		line("  give up", "%s", u.Dismiss)
		line("  silence", "set on_update: ignore in the table's rule")
	}
	for _, warning := range s.Warnings {
		if !printed[warning] {
			printWarning(line, warning)
		}
	}
	if s.ReloadError != "" {
		line("reload", "failed, so the previous configuration is still running: %s", s.ReloadError)
	}
}

func printAudit(line func(string, string, ...any), a *relay.AuditStatus) {
	if a == nil {
		return
	}
	line("audit", "%s", a.Summary)
	const most = 5
	for _, t := range a.Tables[:min(len(a.Tables), most)] {
		printMessage(line, "", t.Table+": "+t.Coverage)
	}
	if len(a.Tables) > most {
		line("", "outbox-relay check lists all tables")
	}
}

// behindSeconds is the lag from which a relay is catching up, here and on the status page.
const behindSeconds = 5

func progressText(s *relay.Status) string {
	switch {
	case s.Halted != "":
		return "halted"
	case s.Snapshot != nil:
		return "taking a snapshot"
	case s.CaughtUp && s.Sink.InFlightRecords > 0:
		return "all read, not all acknowledged"
	case !s.Ready:
		return "rows may be waiting"
	case s.CaughtUp && s.LagSeconds < behindSeconds:
		return "caught up"
	}
	return "still catching up"
}

func snapshotText(x *relay.SnapshotStatus) string {
	text := fmt.Sprintf("%d rows read", x.Rows)
	if x.Table != "" {
		text += fmt.Sprintf(", reading %s, tables left: %d", x.Table, x.TablesLeft)
	}
	if x.Remaining >= 0 {
		text += fmt.Sprintf(", about %d rows to come", x.Remaining)
	}
	if x.Rate > 0 {
		text += fmt.Sprintf(" at %.0f per second", x.Rate)
	}
	return text + "; the binlog follows"
}

func printCheckpoint(line func(string, string, ...any), s *relay.Status, now time.Time) {
	c := s.Checkpoint
	line("checkpoint", "%s", c.GTIDSet)
	if c.BinlogFile != "" {
		line("", "%s:%d on the source", c.BinlogFile, c.Position)
	}
	switch {
	case c.SavedAt.IsZero():
	case s.Ready && s.CaughtUp && s.LagSeconds < behindSeconds:
		line("", "up to date %s ago", ago(now, c.SavedAt))
	default:
		line("", "a restart continues here; later rows may be waiting")
	}
}

// quantity returns n with the singular or plural of noun.
func quantity[N int | uint64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// ago is the time since then, rounded for people.
func ago(now, then time.Time) time.Duration {
	d := max(now.Sub(then), 0)
	if d < 10*time.Second {
		return d.Round(100 * time.Millisecond)
	}
	return d.Round(time.Second)
}
