package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/display"
	"outbox-relay/internal/support/quote"
)

const screenWidth = 120

// colours of the states on a terminal.
var colours = map[preflight.State]string{preflight.OK: "\x1b[32m", preflight.Warning: "\x1b[33m",
	preflight.Failed: "\x1b[31m", preflight.Unknown: "\x1b[36m"}

// reportView says how a report is printed. The zero value is for a pipe, where each item begins with its finding.
type reportView struct {
	coloured bool
	narrow   bool // text stays within screenWidth; commands stay whole
	// foldable is how many of the first items are only counted, if they have passed and have no advice.
	foldable    int
	recommended []check.Recommendation
}

// printReport prints each item with what was found, and its fix below. Scripts read the counts from the last line.
func printReport(w io.Writer, r *preflight.Report, v reportView) error {
	var areas []string
	var areaWidth, nameWidth int
	shown, folded := map[string][]preflight.Item{}, map[string]int{}
	for i, item := range r.Items {
		if !slices.Contains(areas, item.Area) {
			areas = append(areas, item.Area)
			areaWidth = max(areaWidth, utf8.RuneCountInString(item.Area))
		}
		if i < v.foldable && item.State == preflight.OK && item.Remedy == "" {
			folded[item.Area]++
			continue
		}
		shown[item.Area] = append(shown[item.Area], item)
		nameWidth = max(nameWidth, utf8.RuneCountInString(item.Name))
	}

	var b strings.Builder
	for _, area := range areas {
		heading := quote.Terminal(area)
		if n := folded[area]; n > 0 {
			heading = fmt.Sprintf("%-*s  %2d %s", areaWidth, heading, n, v.state(preflight.OK, 0))
		}
		fmt.Fprintln(&b, heading)
		for _, item := range shown[area] {
			v.printItem(&b, &item, min(nameWidth, 40))
		}
	}

	printRecommended(&b, v.recommended)
	fmt.Fprintf(&b, "\n%d ok, %s, %d failed, %d unknown\n", r.Count(preflight.OK),
		quote.Count(r.Count(preflight.Warning), "warning"), r.Count(preflight.Failed), r.Count(preflight.Unknown))
	_, err := io.WriteString(w, b.String())
	return err
}

func (v reportView) state(s preflight.State, width int) string {
	text := fmt.Sprintf("%-*s", width, s)
	if v.coloured {
		return colours[s] + text + "\x1b[0m"
	}
	return text
}

// printItem prints each command of an item on a line of its own, below the text that leads up to it.
func (v reportView) printItem(b *strings.Builder, item *preflight.Item, nameWidth int) {
	const indent = 11
	name := fmt.Sprintf("%-*s  ", nameWidth, quote.Terminal(item.Name))
	first := oneLine(item.Detail)
	switch {
	case v.narrow:
		first = quote.Wrap(first, screenWidth-indent-len(name))[0]
	case item.State != preflight.OK:
		first = first[:display.LineEnd(first)]
	}
	fmt.Fprintf(b, "  %s %s%s\n", v.state(item.State, 8), name, quote.Terminal(first))

	line := display.Labelled(b, indent, 4)
	say := func(label, text string, commands ...string) {
		display.Message(line, label, "", append(v.lines(oneLine(text)), commands...)...)
	}
	say("", strings.TrimPrefix(oneLine(item.Detail)[len(first):], " "))
	if len(item.Steps) == 0 {
		say("fix", item.Remedy, item.Commands...)
	}

	label := "fix"
	for _, step := range item.Steps {
		if step.Command == "" {
			say(label, step.Text)
		} else {
			say(label, step.Text, step.Command)
		}
		label = ""
	}
}

// lines is shortLines, which in a narrow view also breaks a long phrase.
func (v reportView) lines(text string) (lines []string) {
	if !v.narrow {
		return display.ShortLines(text)
	}
	for _, phrase := range display.ShortLines(text) {
		lines = append(lines, quote.Wrap(phrase, display.Width)...)
	}
	return lines
}

// printRecommended prints each line to paste beside the section of the file that it belongs in.
func printRecommended(b *strings.Builder, all []check.Recommendation) {
	if len(all) == 0 {
		return
	}
	b.WriteString("\nFor production, set each line in the section on its left. Then check again, and restart the relay:\n")

	line := display.Labelled(b, 2, len("kafka.create_topics "))
	for _, r := range all {
		comment := "  # " + r.Why
		for _, section := range r.Under {
			for _, text := range r.Lines {
				line(cmp.Or(section, "(top level)"), "%s%s", text, comment)
				comment = ""
			}
		}
		if len(r.Commands) > 0 {
			display.Message(line, "", "If the relay has run before, run check again, apply its grants, stop the "+
				"relay, and run:",
				r.Commands...)
		}
	}
}
