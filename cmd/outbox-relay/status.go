package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/problem/display"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

func (a *cli) statusCommand() *cobra.Command {
	var asJSON, live bool
	var source string
	var wait timeLimit
	c := &cobra.Command{
		Use:   "status",
		Short: "List the problems and the state of the running relay",
		Long: `Show whether the relay on this machine is publishing, and list its problems.

For each problem, status explains what is wrong, whether data is at risk, and what to do. It then shows the relay's
role, readiness, lag and checkpoint. It changes nothing, so it is safe to run at any time.

status asks the running relay at http.address, or at the default address if there is no configuration. It also works
while the configuration file is invalid.

Exit codes: 0 if every source is ready (publishing, or a healthy standby), 1 if a source is not ready or the relay is
not running, 6 if status cannot tell, for example because the relay refuses the request or does not respond, 64 for a
usage error, and 78 for a configuration error. A relay can be ready and still have problems.`,
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			return a.withRelay(source, func(cfg *config.Config) error {
				if live {
					wait.await(func() bool { return checkAlive(cfg.HTTP) == nil })
					return a.liveness(cfg, asJSON)
				}
				if err := wait.awaitReady(cfg, source); err != nil {
					return err
				}
				return a.status(cfg, source, asJSON)
			})
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print the status as JSON, as /status returns it")
	c.Flags().BoolVar(&live, "live", false,
		"only check that the process is alive (/healthz), even if it is halted or paused; for a container's\n"+
			"health check. Exits with 1 if the process does not respond")
	c.Flags().Var(&wait, "wait",
		"first wait up to this long, such as 30s, for the relay to be ready, reloaded and checked")
	sourceFlag(c, &source, "all if not given")
	return c
}

func (a *cli) liveness(cfg *config.Config, asJSON bool) error {
	if err := checkAlive(cfg.HTTP); err != nil {
		return badNews{err} // silence is the answer here, and Docker defines only 0 and 1 for a health check
	}
	if asJSON {
		return writeLine(a.out, map[string]bool{"alive": true})
	}
	_, err := fmt.Fprintln(a.out, "alive")
	return err
}

func checkAlive(h config.HTTP) error {
	r, err := callRelay(h, http.MethodGet, "/healthz", nil, statusTimeout)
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
	if errors.Is(err, errNoRelay) {
		return badNews{err}
	}
	if err != nil {
		return err
	}
	ready := v.Ready
	if source != "" {
		if err := only(v, source); err != nil {
			return badNews{err}
		}
		var b bytes.Buffer
		if err := writeJSON(&b, v.Sources[0]); err != nil {
			return err
		}
		ready, body = v.Sources[0].Ready, b.Bytes()
	}
	if asJSON {
		_, err = a.out.Write(body)
	} else {
		err = a.printSources(cfg, v.Sources)
	}
	if err == nil && !ready {
		return errReported
	}
	return err
}

func (a *cli) printSources(cfg *config.Config, sources []status.Status) error {
	saves := lastSaves(cfg, sources)
	for i := range sources {
		if i > 0 {
			fmt.Fprintln(a.out)
		}
		a.directToConfig(cfg, sources[i].Problems)
		if err := printStatus(a.out, &sources[i], time.Now()); err != nil {
			return err
		}
		if save := saves[i]; save != "" {
			var b strings.Builder
			display.Message(display.Labelled(&b, 0, 12), "active", save)
			fmt.Fprint(a.out, b.String())
		}
	}
	return nil
}

// only leaves the relay that --source names, or all if name is empty.
func only(v *status.Overview, name string) error {
	if name == "" {
		return nil
	}
	for _, s := range v.Sources {
		if s.Name == name || s.Entry == name || s.Name == v.Name+"-"+name {
			v.Sources = []status.Status{s}
			return nil
		}
	}
	return fmt.Errorf("the running relay has no source %s; restart it with this configuration", name)
}

// printStatus prints the problems, and then one fact per line. Text from rows and servers is escaped.
func printStatus(w io.Writer, s *status.Status, now time.Time) error {
	var b strings.Builder
	list := s.Problems
	fmt.Fprintf(&b, "%s: %s\n\n", quote.Terminal(s.Name), status.Headline(s, list))
	display.Problems(&b, list)
	line := display.Labelled(&b, 0, 12)
	line("relay", "%s (%s), up %s", s.Name, s.Instance, spanSince(now, s.StartedAt))
	if s.Version != "" {
		line("version", "%s", s.Version)
	}
	line("role", "%s", status.RoleText(s))
	switch {
	case s.Ready:
		line("ready", "yes")
	case s.Cause == status.CauseStarting:
		display.Message(line, "ready", "no: "+s.Reason)
	default:
		line("ready", "no")
	}
	if s.Sink.Type != "" {
		line("sink", "%s", s.Sink.Type)
	}
	if s.Role == status.RoleActive {
		polling := s.Source.Mode == "poll"
		line("lag", "%s, %s", spanOfSeconds(s.LagSeconds), progressText(s))
		if delay := s.Source.ReplicaDelaySeconds; delay > 0 {
			line("replica", "%s behind its own source", spanOfSeconds(delay))
		}
		switch src := s.Source; {
		case src.Searching:
			line("source", "connected to %s, which is searching its binlogs for the position", src.Address)
		case src.Connected && s.LeaseErr != "" && !s.LeaseHeld: // the reader notices a silent server later
			line("source", "%s; the leader lease could not be renewed", src.Address)
		case src.Connected && polling:
			line("source", "polling %s for %s", src.Address, spanSince(now, src.Since))
		case src.Connected:
			line("source", "connected to %s (%s) for %s", src.Address, src.ServerUUID, spanSince(now, src.Since))
		case !s.PausedSince.IsZero():
			line("source", "not connected: paused for %s", spanSince(now, s.PausedSince))
		default:
			line("source", "not connected for %s", spanSince(now, src.Since))
		}
		if x := s.Snapshot; x != nil {
			line("snapshot", "%s", snapshotText(x))
		}
		inFlight := quote.Count(s.Sink.InFlightRecords, "record") + ", " + quote.Bytes(s.Sink.InFlightBytes)
		if !polling {
			inFlight += ", " + quote.Count(s.Sink.InFlightTransactions, "transaction")
		}
		if s.Stall == nil { // otherwise the problem counts these rows
			line("in flight", "%s", inFlight)
		}
		if n := s.Sink.ParkedKeys; n > 0 {
			line("parked", "%s, until the dead letters are redriven", quote.Count(n, "key"))
		}
		printAudit(line, s.Audit)
		printCleanup(line, s, now)
		if !polling {
			printCheckpoint(line, s, now)
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func printAudit(line func(string, string, ...any), a *status.Audit) {
	if a == nil {
		return
	}
	line("audit", "%s", a.Summary)
	const most = 5
	for _, t := range a.Tables[:min(len(a.Tables), most)] {
		display.Message(line, "", t.Table+": "+t.Coverage)
	}
	if len(a.Tables) > most {
		line("", "and %s; check lists all", quote.Count(len(a.Tables)-most, "more table"))
	}
}

func printCleanup(line func(string, string, ...any), s *status.Status, now time.Time) {
	label, c := "cleanup", s.Cleanup
	if c.WaitsFor != "" {
		line(label, "has waited for %s: %s", spanSince(now, c.WaitingSince), c.WaitsFor.Words())
		label = ""
	}
	if c.BinlogFile != "" {
		line(label, "is reading %s; to purge that file or later ones, pause the relay first", c.BinlogFile)
	}
}

// behindSeconds is the lag from which a relay is catching up, here and on the status page.
const behindSeconds = 5

func progressText(s *status.Status) string {
	switch {
	case s.Halted != "":
		return "halted"
	case !s.LeaseExpiredAt.IsZero():
		return "on this instance only; a standby may be up to date"
	case s.Snapshot != nil:
		return "taking a snapshot"
	case s.CaughtUp && status.WaitsForKafka(s):
		return "all rows read, waiting for Kafka"
	case !s.Ready:
		return "rows may be waiting"
	case s.CaughtUp && s.LagSeconds < behindSeconds:
		return "caught up"
	}
	return "still catching up"
}

func snapshotText(x *status.Snapshot) string {
	const binlogFollows = "; the binlog is read afterwards"

	text := quote.Count(x.Rows, "row") + " read"
	if x.Table != "" {
		text += fmt.Sprintf(", reading %s, tables left: %d", x.Table, x.TablesLeft)
	}
	if x.ToExamine > 0 {
		left := time.Duration(x.SearchSeconds * float64(time.Second))
		return text + "; " + quote.Examined(x.Examined, x.ToExamine, left) + binlogFollows
	}
	if x.Remaining >= 0 {
		text += ", about " + quote.Count(x.Remaining, "row") + " to come"
	}
	if x.Rate > 0 {
		text += fmt.Sprintf(" at %.0f per second", x.Rate)
	}
	if x.Rate > 0 && x.Remaining > 0 {
		text += ", about " + spanOfSeconds(float64(x.Remaining)/x.Rate+1) + " left"
	}
	return text + binlogFollows
}

func printCheckpoint(line func(string, string, ...any), s *status.Status, now time.Time) {
	c := s.Checkpoint
	line("checkpoint", "%s", c.GTIDSet)
	if c.BinlogFile != "" {
		line("", "%s:%d on the source", c.BinlogFile, c.Position)
	}
	switch {
	case c.SavedAt.IsZero():
	case s.Ready && s.CaughtUp && s.LagSeconds < behindSeconds:
		line("", "up to date %s ago", spanSince(now, c.SavedAt))
	default:
		line("", "a restart would resume here; later rows may be waiting")
	}
}

// spanSince writes the time since then for people.
func spanSince(now, then time.Time) string { return quote.Span(now.Sub(then)) }

func spanOfSeconds(seconds float64) string {
	return quote.Span(time.Duration(seconds * float64(time.Second)))
}
