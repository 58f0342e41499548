package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// runFiles have the runs that the documentation shows, below the root of the repository. It describes the first.
// Each comparison with Debezium has a second run, so that no ratio rests on a lucky one.
var runFiles = []string{
	"docs/performance/figures.json", "docs/performance/figures-2.json",
	"docs/performance/latency.json", "docs/performance/latency-2.json",
	"docs/performance/sustained.json", "docs/performance/sustained-2.json",
	"docs/performance/cleanup.json",
}

const plotFile = "docs/performance/sustained.svg"

// docPages are the pages with figures in them.
var docPages = []string{"README.md", "docs/performance.md", "internal/testkit/RESULTS.md"}

// docsCommand rewrites the figures in the documentation from runFiles.
func docsCommand(_ context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("docs", flag.ContinueOnError)
	root := flags.String("root", ".", "root of the repository")
	if err := flags.Parse(args); err != nil {
		return err
	}
	files, err := documentation(*root)
	if err != nil {
		return err
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(*root, name), []byte(text), 0o644); err != nil {
			return err
		}
		fmt.Fprintln(out, name)
	}
	return nil
}

// documentation returns the pages with their figures filled in, and the plot, by path below the root.
func documentation(root string) (map[string]string, error) {
	r, err := readReport(filepath.Join(root, runFiles[0]))
	if err != nil {
		return nil, err
	}
	for _, file := range runFiles[1:] {
		more, err := readReport(filepath.Join(root, file))
		if err != nil {
			return nil, err
		}
		r.Tables = append(r.Tables, more.Tables...)
	}
	sustained, err := r.table("sustained")
	if err != nil {
		return nil, err
	}

	files := map[string]string{plotFile: sustained.plot()}
	for _, page := range docPages {
		text, err := os.ReadFile(filepath.Join(root, page))
		if err != nil {
			return nil, err
		}
		if files[page], err = r.fill(string(text)); err != nil {
			return nil, fmt.Errorf("%s: %w", page, err)
		}
	}
	return files, nil
}

// A block of figures stands between these lines.
const (
	blockBegin = "<!-- figures: "
	blockEnd   = "<!-- end of figures -->\n"
)

// fill replaces what is in the blocks of a page by the figures that they name.
func (r *report) fill(page string) (string, error) {
	var b strings.Builder
	for {
		before, rest, found := strings.Cut(page, blockBegin)
		b.WriteString(before)
		if !found {
			return b.String(), nil
		}
		name, rest, ok1 := strings.Cut(rest, " -->\n")
		_, after, ok2 := strings.Cut(rest, blockEnd)
		if !ok1 || !ok2 {
			return "", fmt.Errorf("a block of figures without an end: %.60s", rest)
		}
		text, err := r.block(name)
		if err != nil {
			return "", err
		}
		b.WriteString(blockBegin + name + " -->\n" + text + blockEnd)
		page = after
	}
}

// block returns the Markdown of a named block.
func (r *report) block(name string) (string, error) {
	switch name {
	case "run":
		quick := ""
		if r.Quick {
			quick = " (a quick run: one round, a third of the rows)"
		}
		return wrap(fmt.Sprintf("Measured on %s%s: %d cores of %s, %s GiB, Linux %s; %s.",
			r.Date, quick, r.Host.Cores, r.Host.Processor, digits(r.Host.MemoryGiB), r.Host.Kernel,
			strings.Join(r.Versions, ", "))), nil
	case "headline":
		return r.headline()
	case "summary":
		return r.summary()
	case "cleanup":
		return r.cleanup()
	case "sustained":
		return r.sustained()
	}
	return "", fmt.Errorf("unknown block of figures: %s", name)
}

// againstDebezium returns a figure for the production relay, and for Debezium's better configuration.
// Only for the rate is more better.
func (t *table) againstDebezium(figure string) (ours, theirs float64, ok bool) {
	var both []float64
	for _, contestant := range []string{"debezium", "debezium-tuned"} {
		if value, measured := t.median(figure, contestant); measured {
			both = append(both, value)
		}
	}
	ours, ok = t.median(figure, "production")
	switch {
	case !ok || len(both) == 0:
		return 0, 0, false
	case figure == figureRate:
		return ours, slices.Max(both), true
	}
	return ours, slices.Min(both), true
}

// table returns the first table with a name.
func (r *report) table(name string) (*table, error) {
	i := slices.IndexFunc(r.Tables, func(t *table) bool { return t.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("the run lacks %s", name)
	}
	return r.Tables[i], nil
}

// cleanup returns the table that compares the delayed delete with a job.
func (r *report) cleanup() (string, error) {
	t, err := r.table("cleanup")
	if err != nil {
		return "", err
	}
	var b strings.Builder
	b.WriteString("| Per row, until it is gone | Recommended setup | Plain relay and a job | Ratio |\n|---|--:|--:|--:|\n")
	for _, line := range []struct{ what, figure, variant string }{
		{"MySQL's CPU, µs", figureMySQL, ""},
		{"Binlog, bytes", figureBinlog, ""},
		{"MySQL's CPU with `minimal_row_image`, µs", figureMySQL, "-minimal"},
		{"Binlog with `minimal_row_image`, bytes", figureBinlog, "-minimal"},
		{"The application's commits meanwhile, p99 in ms", figureCommit, ""},
	} {
		ours, ok := t.median(line.figure, "production"+line.variant)
		if job, both := t.median(line.figure, "job"+line.variant); ok && both {
			fmt.Fprintf(&b, "| %s | %.1f | %.1f | %.2f |\n", line.what, ours, job, ours/job)
		}
	}
	return b.String(), nil
}

// sustained returns the table of the rates that were kept.
func (r *report) sustained() (string, error) {
	t, err := r.table("sustained")
	if err != nil {
		return "", err
	}

	var b strings.Builder
	b.WriteString("| Setup | Rows per second | Lowest rate that fell behind | " +
		"Its CPU per row, µs | MySQL's | MySQL's and Kafka's |\n")
	b.WriteString("|---|--:|--:|--:|--:|--:|\n")
	for _, p := range plotted {
		b.WriteString("| " + p.label + " |")
		for _, figure := range []string{figureRate, figureFailed, figureCPU, figureMySQL, figureServers} {
			value, _ := t.median(figure, p.contestant)
			fmt.Fprintf(&b, " %.0f |", value)
		}
		b.WriteString("\n")
	}
	return b.String(), nil
}

// leastFavorable returns the run of a benchmark in which a figure compares worst with Debezium's.
func (r *report) leastFavorable(first *table, figure string) *table {
	lead := func(t *table) float64 {
		ours, theirs, _ := t.againstDebezium(figure)
		if figure == figureRate {
			return ours / theirs
		}
		return theirs / ours
	}

	worst := first
	for _, t := range r.Tables {
		if t.Name == first.Name && lead(t) < lead(worst) {
			worst = t
		}
	}
	return worst
}

// summaryLine is one line of the comparison with Debezium.
type summaryLine struct {
	what       string
	of         *table
	figure     string
	decimals   int
	more, less string
}

// summaryLines compare the relay with Debezium: under steady load, and on the long mixed backlog.
func (r *report) summaryLines() ([]summaryLine, error) {
	latency, noLatency := r.table("latency-" + latencyRates[0])
	drain, noDrain := r.table("drain-" + headline)
	sustained, noSustained := r.table("sustained")
	if err := errors.Join(noLatency, noDrain, noSustained); err != nil {
		return nil, err
	}

	const more, less = "more CPU", "less CPU"
	lines := []summaryLine{
		{"From commit to consumer, median in ms", latency, figureP50, 2, "later", "sooner"},
		{"From commit to consumer, p99 in ms", latency, figureP99, 1, "later", "sooner"},
		{"Sustained with deleting, rows per second", sustained, figureRate, 0, "faster", "slower"},
		{"Catching up, rows per second", drain, figureRate, 0, "faster", "slower"},
		{"CPU per row with MySQL and Kafka, µs", drain, figureTotal, 1, more, less},
		{"Of that, MySQL and Kafka, µs", drain, figureServers, 1, more, less},
		{"Peak memory, MiB", drain, figurePeak, 0, "more memory", "less memory"},
		{"Start to first record, s", drain, figureFirst, 2, "later", "sooner"},
	}
	for i, line := range lines {
		lines[i].of = r.leastFavorable(line.of, line.figure)
	}
	return lines, nil
}

// summary returns the whole comparison, with the plain relay beside it.
func (r *report) summary() (string, error) {
	lines, err := r.summaryLines()
	if err != nil {
		return "", err
	}

	var b strings.Builder
	b.WriteString("| Figure | Recommended setup | Debezium | Difference | Plain relay |\n|---|--:|--:|---|--:|\n")
	for _, line := range lines {
		if cells, ok := line.comparison(); ok {
			b.WriteString(cells + line.plainRelay() + "\n")
		}
	}
	return b.String(), nil
}

// headline returns the part of the comparison that the README repeats.
func (r *report) headline() (string, error) {
	lines, err := r.summaryLines()
	if err != nil {
		return "", err
	}

	shown := []string{figureP50, figureP99, figureRate, figurePeak}
	var b strings.Builder
	b.WriteString("| Figure | Recommended setup | Debezium | Difference |\n|---|--:|--:|---|\n")
	for _, line := range lines {
		if cells, ok := line.comparison(); ok && slices.Contains(shown, line.figure) {
			b.WriteString(cells + "\n")
		}
	}
	return b.String(), nil
}

// comparison returns the line's cells up to the difference, and whether the line was measured.
func (l summaryLine) comparison() (string, bool) {
	ours, theirs, ok := l.of.againstDebezium(l.figure)
	if !ok {
		return "", false
	}

	difference := l.difference(ours / theirs)
	return fmt.Sprintf("| %s | %.*f | %.*f | %s |", l.what, l.decimals, ours, l.decimals, theirs, difference), true
}

// plainRelay returns the cell of the plain relay, which is empty if it was not measured.
func (l summaryLine) plainRelay() string {
	plain, ok := l.of.median(l.figure, "relay")
	if !ok {
		return " |"
	}
	return fmt.Sprintf(" %.*f |", l.decimals, plain)
}

// leastDifference is the smallest ratio worth printing. The runs of one contestant differ by as much.
const leastDifference = 1.2

// difference puts the ratio of our figure to Debezium's into words.
func (l summaryLine) difference(ratio float64) string {
	word := l.more
	if ratio < 1 {
		ratio, word = 1/ratio, l.less
	}
	if ratio < leastDifference {
		return "about equal"
	}
	return roundRatio(ratio) + "× " + word
}

// roundRatio keeps a decimal only below 10.
func roundRatio(ratio float64) string {
	if ratio < 10 {
		return fmt.Sprintf("%.1f", ratio)
	}
	return fmt.Sprintf("%.0f", ratio)
}

// wrap breaks a paragraph into lines of at most 120 columns.
func wrap(text string) string {
	var b strings.Builder
	line := ""
	for word := range strings.FieldsSeq(text) {
		if utf8.RuneCountInString(line+" "+word) > 120 {
			b.WriteString(line + "\n")
			line = ""
		}
		line = strings.TrimPrefix(line+" "+word, " ")
	}
	return b.String() + line + "\n"
}
