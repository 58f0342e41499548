package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/support/quote"
)

func (a *cli) checkCommand() *cobra.Command {
	var asJSON, all, acls bool
	var source string
	var topics []string
	c := &cobra.Command{
		Use:   "check [DATABASE.TABLE...]",
		Short: "Check that MySQL, Kafka and the configuration are ready",
		Long: `Check that MySQL, Kafka and the local files meet every requirement of the relay, and explain how to fix those
that do not. check takes the same configuration file, or the same table, --mysql and --brokers, as "outbox-relay run".

Each result is ok, warning (the relay works, but something is at risk), failed (the relay could not publish) or unknown
(it could not be checked). When nothing fails, check also lists the settings that are recommended for production and
missing from your file. These recommendations do not count as warnings.

It only reads, so it is safe to use while the relay is running.

Exit codes: 0 nothing failed, 1 something failed, which includes an unreachable server, 6 check was interrupted or could
not run, 64 usage error, 78 configuration error.`,
		Example: `  outbox-relay check
  outbox-relay check shop.outbox_events --mysql mysql://relay@db1 --brokers k1:9092 --set source.start=snapshot
  outbox-relay check --topics 'orders.*'
  outbox-relay check --acls | sh -e
  outbox-relay check --json | jq '.items[] | select(.state != "ok")'`,
		Args: a.tableArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := parseTopics(c, topics); err != nil {
				return usageError{err}
			}
			if acls && asJSON {
				return usageError{errors.New("--acls prints a script; with --json alone, each item has its missing_acls")}
			}
			if acls {
				return a.checkACLs(source, topics)
			}
			return a.check(source, topics, asJSON, all)
		},
	}
	c.Flags().StringSliceVar(&topics, "topics", nil,
		`the topics of your existing publisher, separated by commas; * matches anything.
check compares about 100 recent rows with their records, and reports each difference with
the setting that fixes it. Payloads are shown only on a terminal. This needs the ACLs
Describe and Read on those topics`)
	c.Flags().BoolVar(&asJSON, "json", false, "print the report as JSON")
	c.Flags().BoolVar(&all, "all", false, "list the checks that passed, which a terminal otherwise only counts")
	c.Flags().BoolVar(&acls, "acls", false,
		`print only the commands that add the missing Kafka ACLs. They take no access away from other
users. To include topics that have no rows yet, pass their full names with --topics.
Exits with 6 if it cannot ask Kafka, or cannot read the rows that determine the topics`)
	sourceFlag(c, &source, "all if not given")
	return c
}

func (a *cli) check(source string, topics []string, asJSON, all bool) error {
	cfg, asked, err := a.loadSources(source)
	if err != nil {
		return err
	}
	ctx, stop := interruptible()
	defer stop()
	var reports []checkReport
	failed := false
	recommended := check.Recommend(cfg, func(one *config.Config) setup.RunOptions { return a.adviceFor(cfg, one) })
	heading := "Configuration file: " + quote.Terminal(describeFile(cfg))
	if cfg.File == noFile { // the recommendations are lines to paste into a file
		heading += `. For production, write one with "outbox-relay init".`
		recommended = nil
	}
	if !asJSON {
		fmt.Fprintln(a.out, heading)
	}

	recommended = check.WithoutNeedlessCleanups(ctx, recommended)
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
		view := reportView{coloured: isColoured(a.out), narrow: isTerminal(a.out)}
		if isTerminal(a.out) && !all {
			view.foldable = len(report.Items) // the comparison below was asked for
		}
		if len(topics) > 0 {
			report.Items = append(report.Items, a.checkOldSender(ctx, one, topics, !asJSON && isTerminal(a.out))...)
		}
		if ctx.Err() != nil { // the checks that were cut short have failed, which says nothing about the servers
			return context.Cause(ctx)
		}
		r := checkReport{Name: one.Name, OK: report.Count(preflight.Failed) == 0, Report: report}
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
		if i == len(asked)-1 && !failed {
			view.recommended = recommended
		}
		if err := printReport(a.out, report, view); err != nil {
			return err
		}
	}
	switch {
	case asJSON && len(cfg.Sources) == 0:
		reports[0].Recommended = recommended
		err = writeJSON(a.out, reports[0])
	case asJSON:
		err = writeJSON(a.out, struct {
			Name    string        `json:"name"`
			OK      bool          `json:"ok"`
			Sources []checkReport `json:"sources"`

			Recommended []check.Recommendation `json:"recommended,omitempty"`
		}{cfg.Name, !failed, reports, recommended})
	}
	if err == nil && failed {
		return errReported
	}
	return err
}

func (a *cli) checkOldSender(ctx context.Context, cfg *config.Config, topics []string, payloads bool) []preflight.Item {
	h := &historyCommand{cli: a}
	defer h.showProgress()()
	return operate.OldSender{Topics: topics, Payloads: payloads, Progress: &h.progress}.Check(ctx, cfg)
}

// checkReport is the JSON of the report of one source.
type checkReport struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	*preflight.Report
	// Recommended is about the whole file, so one of several sources has none.
	Recommended []check.Recommendation `json:"recommended,omitempty"`
}

func writeJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

func oneLine(s string) string { return strings.ReplaceAll(s, "\n", "; ") }

func isColoured(w io.Writer) bool { return isTerminal(w) && os.Getenv("NO_COLOR") == "" }

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// writeLine writes one JSON object on a line.
func writeLine(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}
