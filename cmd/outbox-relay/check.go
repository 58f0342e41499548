package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/preflight"
)

func (a *cli) checkCommand() *cobra.Command {
	var asJSON bool
	var source string
	var topics []string
	c := &cobra.Command{
		Use:   "check",
		Short: "Connect to everything and report what a run needs",
		Long: `Check MySQL, Kafka and the local files, and report each requirement of a run with its remedy.

Before you replace another sender, name its topics with --topics. About 100 rows that it has recently sent are then
paired with their records, and the rules must give the same topic, partition, key, value and headers. Each difference
is shown with the setting that fixes it; payloads are shown only on a terminal. This only reads, and needs Describe and
Read on those topics.

States: ok, warning (works, but something is at risk), failed (a run would not deliver), unknown (could not be checked).
Exit codes: 0 nothing failed, 1 something failed, 64 usage, 78 configuration.`,
		Example: `  outbox-relay check
  outbox-relay check --topics 'orders.*'`,
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := parseTopics(c, topics); err != nil {
				return usageError{err}
			}
			return a.check(source, topics, asJSON)
		},
	}
	c.Flags().StringSliceVar(&topics, "topics", nil, oldTopicsUsage)
	c.Flags().BoolVar(&asJSON, "json", false, "print the report as JSON")
	sourceFlag(c, &source, "all if not given")
	return c
}

func (a *cli) check(source string, topics []string, asJSON bool) error {
	cfg, asked, err := a.loadSources(source)
	if err != nil {
		return err
	}
	ctx, stop := interruptible()
	defer stop()
	var reports []checkReport
	failed := false
	overlaps, _ := app.CheckOverlaps(ctx, cfg.Each()) // check.Run reports a source that does not respond
	for i, one := range asked {
		report, err := check.Run(ctx, one, a.adviceFor(cfg, one))
		if err != nil {
			return err
		}
		report.Items = append(report.Items, overlaps[one.Name]...)
		report.Items = append(report.Items, check.Siblings(ctx, one, cfg.Each())...)
		if i == 0 { // the sources share one server
			report.Items = append(report.Items, checkHTTP(cfg)...)
		}
		report.Items = append(report.Items, checkRunning(cfg, one.Name, a.adviceFor(cfg, one))...)
		if len(topics) > 0 {
			report.Items = append(report.Items, a.checkOldSender(ctx, one, topics, !asJSON && isTerminal(a.out))...)
		}
		r := checkReport{one.Name, report.Count(preflight.Failed) == 0, report}
		failed = failed || !r.OK
		switch {
		case asJSON:
			reports = append(reports, r)
			continue
		case i > 0:
			fmt.Fprintln(a.out)
		}
		if len(cfg.Sources) > 0 {
			fmt.Fprintf(a.out, "%s\n\n", one.Name)
		}
		if err := printReport(a.out, report, isColoured(a.out)); err != nil {
			return err
		}
	}
	switch {
	case asJSON && len(cfg.Sources) == 0:
		err = writeJSON(a.out, reports[0])
	case asJSON:
		err = writeJSON(a.out, struct {
			Name    string        `json:"name"`
			OK      bool          `json:"ok"`
			Sources []checkReport `json:"sources"`
		}{cfg.Name, !failed, reports})
	}
	if err == nil && failed {
		return errReported
	}
	return err
}

const oldTopicsUsage = "compare with the old sender's records in these topics, with commas; * matches anything"

func (a *cli) checkOldSender(ctx context.Context, cfg *config.Config, topics []string, payloads bool) []preflight.Item {
	h := &historyCommand{cli: a}
	defer h.showProgress()()
	return operate.OldSender{Topics: topics, Payloads: payloads, Progress: &h.progress}.Check(ctx, cfg)
}

// checkRunning names a halt of the running relay. It is a warning, because this configuration may mend the halt.
func checkRunning(cfg *config.Config, name string, f setup.RunOptions) []preflight.Item {
	v, _, err := fetchStatus(cfg)
	if err != nil || only(v, name) != nil || v.Sources[0].Halt == nil {
		return nil
	}
	items := []preflight.Item{{
		Area: "running relay", Name: "halted", State: preflight.Warning, Detail: v.Sources[0].Halt.Message,
		Steps: problem.Steps{problem.Run(problem.Fix, "for the ways to continue, run", "outbox-relay status")},
	}}
	f.CompleteItems(items)
	return items
}

// checkReport is the JSON of the report of one source.
type checkReport struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	*preflight.Report
}

func writeJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// colours of the states on a terminal.
var colours = map[preflight.State]string{preflight.OK: "\x1b[32m", preflight.Warning: "\x1b[33m",
	preflight.Failed: "\x1b[31m", preflight.Unknown: "\x1b[36m"}

// printReport prints each item with what was found, and its fix below.
func printReport(w io.Writer, r *preflight.Report, coloured bool) error {
	width := 0
	for _, item := range r.Items {
		width = max(width, utf8.RuneCountInString(item.Name))
	}
	width = min(width, 40)
	var b strings.Builder
	line := labelled(&b, 11, 4)
	area := ""
	for _, item := range r.Items {
		if item.Area != area {
			area = item.Area
			fmt.Fprintf(&b, "%s\n", quote.Terminal(area))
		}
		state := fmt.Sprintf("%-8s", item.State)
		if coloured {
			state = colours[item.State] + state + "\x1b[0m"
		}
		detail := []string{oneLine(item.Detail)}
		if item.State != preflight.OK && item.Detail != "" {
			detail = shortLines(detail[0])
		}
		fmt.Fprintf(&b, "  %s %-*s  %s\n", state, width, quote.Terminal(item.Name), quote.Terminal(detail[0]))
		for _, more := range detail[1:] {
			line("", "%s", more)
		}
		printRemedy(line, &item)
	}
	fmt.Fprintf(&b, "\n%d ok, %s, %d failed, %d unknown\n", r.Count(preflight.OK),
		quote.Count(r.Count(preflight.Warning), "warning"), r.Count(preflight.Failed), r.Count(preflight.Unknown))
	_, err := io.WriteString(w, b.String())
	return err
}

// printRemedy prints each command of an item on a line of its own, below the text that leads up to it.
func printRemedy(line lineFunc, item *preflight.Item) {
	if len(item.Steps) == 0 {
		printMessage(line, "fix", oneLine(item.Remedy), item.Commands...)
	}
	label := "fix"
	for _, step := range item.Steps {
		if step.Command == "" {
			printMessage(line, label, oneLine(step.Text))
		} else {
			printMessage(line, label, oneLine(step.Text), step.Command)
		}
		label = ""
	}
}

func oneLine(s string) string { return strings.ReplaceAll(s, "\n", "; ") }

func isColoured(w io.Writer) bool { return isTerminal(w) && os.Getenv("NO_COLOR") == "" }

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// writeLine writes one JSON object on a line.
func writeLine(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}
