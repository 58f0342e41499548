package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// runFiles have the runs that the documentation shows, in runFolder. The documentation names the machine of the first.
var runFiles = []string{
	"backlog.json", "backlog-10ms.json", "latency.json", "latency-2ms.json", "latency-10ms.json",
	"latency-10ms-24.json", "sustained.json", "cleanup.json", "cleanup-10ms.json",
}

const runFolder = "docs/performance"

const plotFile = runFolder + "/sustained.svg"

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
	r, err := readReport(filepath.Join(root, runFolder, runFiles[0]))
	if err != nil {
		return nil, err
	}
	for _, file := range runFiles[1:] {
		more, err := readReport(filepath.Join(root, runFolder, file))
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
	case "headline": // the README leaves the variation between runs to docs/performance.md
		text, _, err := r.medians(setupHeadings("Figure"), headlineLines)
		return text, err
	case "latency":
		return r.comparison(setupHeadings("Latency", "Direct writer"), latencyLines())
	case "cpu":
		return r.comparison(setupHeadings("CPU time for each row"), cpuLines)
	case "backlog":
		return r.comparison(setupHeadings("Clearing a backlog"), backlogLines)
	case "sustained":
		return r.comparison(setupHeadings("Sustained load", "No publisher"), sustainedLines())
	case "sides":
		return r.comparison(sideHeadings, sideLines)
	case "compression":
		return r.compression()
	case "round-trips":
		return r.roundTrips()
	case "cleanup":
		return r.cleanup()
	}
	return "", fmt.Errorf("unknown block of figures: %s", name)
}

// table returns the first table with a name.
func (r *report) table(name string) (*table, error) {
	i := slices.IndexFunc(r.Tables, func(t *table) bool { return t.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("the run lacks %s", name)
	}
	return r.Tables[i], nil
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
