package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/support/quote"
)

// namedOfAKind is how many findings of each kind the text names without --all.
const namedOfAKind = 20

// watchPrinter prints the reports of watch.
type watchPrinter struct {
	*watching

	watcher *watch.Watcher
	counts  *watch.Counts // of the last report
	notes   []string      // that were printed

	aloneTypes int // how many event types the last report listed as committed alone
}

// printChoices says what watch has found out by itself.
func (p *watchPrinter) printChoices() {
	if p.asJSON {
		return
	}
	m, table := p.watcher.Matching, p.watcher.Table
	period := shownRange{Since: p.request.Since, Until: p.request.Until}
	lines := []string{fmt.Sprintf("table      %s%s", p.watched.Name, period.text())}
	if table.Where != "" {
		lines = append(lines, "where      "+table.Where)
	}
	matched := fmt.Sprintf("column %s is the records' %s", m.ID.Column, m.ID.Record)
	if m.ByContent {
		parts := []string{matched}
		for _, pair := range m.Content {
			parts = append(parts, fmt.Sprintf("%s their %s", pair.Column, pair.Record))
		}
		lines = append(lines, "event id   none in the records, so rows are matched by content",
			"content    "+strings.Join(parts, ", and "), "row name   column "+p.namedBy())
	} else {
		lines = append(lines, "event id   "+matched)
	}
	if table.TimeColumn != "" {
		lines = append(lines, "row time   "+table.TimeColumn)
	}
	if table.Pending != "" {
		lines = append(lines, "pending    "+table.Pending)
	}
	printEscaped(p.out, lines...)
}

// namedBy returns the columns whose values the findings show, as verify --key takes them.
func (p *watchPrinter) namedBy() string {
	if m := p.watcher.Matching; !m.ByContent {
		return m.ID.Column.String()
	}
	return cmp.Or(strings.Join(p.watcher.Table.Key, "/"), "id")
}

func (p *watchPrinter) print(ctx context.Context, r *watch.Report) error {
	if p.asJSON {
		return p.printJSON(ctx, r)
	}
	if p.counts == nil {
		printEscaped(p.out, "topics     "+strings.Join(r.Topics, ", "), "")
	}
	found, err := p.printFindings(ctx, r)
	if err != nil {
		return err
	}
	switch c := r.Counts; {
	case !p.request.Follow:
		if found {
			printEscaped(p.out, "")
		}
		printEscaped(p.out, watchSummary(r)...)
		printEscaped(p.out, "")
		printEscaped(p.out, p.aloneLines(r)...)
		if c.Missing > 0 {
			printEscaped(p.out, "", "After you have migrated this table to outbox-relay, "+
				"publish the missing rows by their ids:",
				fmt.Sprintf("  outbox-relay verify --table %s --key %s --ids <ids> --strict --repair",
					quote.Shell(p.watched.Name.String()), quote.Shell(p.namedBy())))
		}
	case p.counts == nil || *p.counts != c:
		late := fmt.Sprint(c.Late, " late")
		if r.DelayUnknown() {
			late = fmt.Sprint(c.Late, " seen late")
		}
		printEscaped(p.out, fmt.Sprintf("%s  %d delivered, %d missing, %s, %d repeated, %d reordered, %d unknown",
			time.Now().Format(time.RFC3339), c.Delivered, c.Missing, late, c.Repeated, c.Reordered, c.Unknown))
	}
	// Some events rightly stand alone, so their growing count would be printed in every round. A new type is news.
	if p.request.Follow && (p.counts == nil || len(r.AloneByType) > p.aloneTypes) {
		printEscaped(p.out, p.aloneLines(r)...)
	}
	for _, note := range r.Notes {
		if !slices.Contains(p.notes, note) {
			printEscaped(p.out, "note: "+note)
		}
	}
	p.counts, p.notes, p.aloneTypes = new(r.Counts), r.Notes, len(r.AloneByType)
	return nil
}

func (p *watchPrinter) printFindings(ctx context.Context, r *watch.Report) (found bool, err error) {
	var kind watch.Kind
	n := 0
	endKind := func() {
		if n > namedOfAKind && !p.all {
			printEscaped(p.out, fmt.Sprintf("%-10s and %d more; --all lists them", kind, n-namedOfAKind))
		}
	}
	err = r.Each(ctx, func(f *watch.Finding) error {
		if f.Kind != kind {
			endKind()
			kind, n = f.Kind, 0
		}
		n++
		if n <= namedOfAKind || p.all {
			printEscaped(p.out, watchFinding(f))
		}
		return nil
	})
	endKind()
	return n > 0, err
}

func watchFinding(f *watch.Finding) string {
	line := fmt.Sprintf("%-10s %s", f.Kind, f.ID)
	if !f.Time.IsZero() {
		line += " of " + f.Time.Format(time.RFC3339)
	}
	if f.Record != nil {
		line += ", in " + f.Record.String()
	}
	return line + ": " + f.Detail
}

func watchSummary(r *watch.Report) []string {
	c := r.Counts
	late, reordered := fmt.Sprint(c.Late), fmt.Sprint(c.Reordered)
	switch {
	case r.DelayUnknown() && c.Late == 0:
		late = "not measurable"
	case r.DelayUnknown():
		late = "at least " + late
	}
	if c.Waiting > 0 {
		late += ", of which " + quote.Counted(c.Waiting, "has", "have") + " yet to arrive"
	}
	switch {
	case c.OrderChecked == 0:
		reordered = "not checked"
	case c.OrderChecked < c.Delivered:
		reordered += fmt.Sprintf(", of the %d whose order could be checked", c.OrderChecked)
	}
	delivered := fmt.Sprint(c.Delivered)
	if c.OnlyCounted > 0 {
		delivered += ", of which " + quote.Counted(c.OnlyCounted, "was", "were") + " only counted"
	}
	lines := []string{
		fmt.Sprint("rows       ", c.Rows),
		"delivered  " + delivered,
		fmt.Sprint("missing    ", c.Missing),
		"late       " + late,
		fmt.Sprint("repeated   ", c.Repeated),
		"reordered  " + reordered,
	}
	if c.Unknown > 0 {
		lines = append(lines, fmt.Sprint("unknown    ", c.Unknown))
	}
	if c.TooNew > 0 {
		lines = append(lines, fmt.Sprint("too new    ", c.TooNew))
	}
	if d := r.Delay; d != nil {
		text := func(seconds float64) time.Duration {
			return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
		}
		line := fmt.Sprintf("delay      p50 %s, p90 %s, p99 %s, max %s", text(d.P50), text(d.P90), text(d.P99), text(d.Max))
		if c.DelayChecked < c.Delivered {
			line += fmt.Sprintf(", of the %d whose delay could be measured", c.DelayChecked)
		}
		lines = append(lines, line)
	} else if r.DelayUnknown() {
		lines = append(lines, "delay      not measurable")
	}
	return lines
}

// aloneLines describes the events that were committed alone.
func (p *watchPrinter) aloneLines(r *watch.Report) []string {
	const label, indent = "committed alone  ", "                 "
	if !r.Binlog {
		return []string{label + "not checked, because the binlog was not read"}
	}

	lines := []string{fmt.Sprintf("%s%d of %s read from the binlog had no other change in the same transaction",
		label, r.Counts.CommittedAlone, quote.Count(r.Counts.InsertsRead, "row"))}
	if r.Counts.CommittedAlone == 0 {
		return lines
	}

	for i, t := range r.AloneByType {
		if i == namedOfAKind && !p.all {
			lines = append(lines, fmt.Sprintf("%sand %d more; --all lists them", indent, len(r.AloneByType)-i))
			break
		}
		ids := strings.Join(t.FirstIDs, ", ")
		if t.Alone > int64(len(t.FirstIDs)) {
			ids += ", ..."
		}
		lines = append(lines, fmt.Sprintf("%s%s: %d of %d (%s %s)",
			indent, cmp.Or(t.Type, "no event type"), t.Alone, t.Rows, quote.Plural(t.Alone, "id", "ids"), ids))
	}
	return append(lines,
		indent+"If these events describe a change in MySQL, a crash between the two commits can lose them.")
}

// shownCounts are the counts in JSON, where late is null if no row was seen to be late and the delay is unknown.
type shownCounts struct {
	watch.Counts

	Late *int64 `json:"late"`
}

func countsOf(r *watch.Report) shownCounts {
	if r.DelayUnknown() && r.Counts.Late == 0 {
		return shownCounts{Counts: r.Counts}
	}
	return shownCounts{r.Counts, &r.Counts.Late}
}

// printJSON prints one line. The findings may be too many for memory, so it writes them one by one.
func (p *watchPrinter) printJSON(ctx context.Context, r *watch.Report) error {
	head, err := json.Marshal(struct {
		Table      string      `json:"table"`
		Since      time.Time   `json:"since"`
		Until      time.Time   `json:"until,omitzero"`
		ID         watch.Pair  `json:"id"`
		ByContent  bool        `json:"by_content"`
		NamedBy    string      `json:"named_by"`
		Where      string      `json:"where,omitempty"`
		TimeColumn string      `json:"time_column,omitempty"`
		Pending    string      `json:"pending,omitempty"`
		Counts     shownCounts `json:"counts"`
		*watch.Report
	}{
		p.watched.Name.String(), p.request.Since, p.request.Until, p.watcher.Matching.ID, p.watcher.Matching.ByContent,
		p.namedBy(), p.watcher.Table.Where, p.watcher.Table.TimeColumn, p.watcher.Table.Pending, countsOf(r), r,
	})
	if err != nil {
		return err
	}
	out := bufio.NewWriter(p.out)
	fmt.Fprintf(out, `%s,"findings":[`, head[:len(head)-1])
	separator := ""
	err = r.Each(ctx, func(f *watch.Finding) error {
		finding, err := json.Marshal(f)
		fmt.Fprintf(out, "%s%s", separator, finding)
		separator = ","
		return err
	})
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "]}")
	return out.Flush()
}
