package main

import (
	"fmt"
	"strings"
)

// comparisons are the lines of the comparison with Debezium. The README repeats those of the headline.
var comparisons = []struct {
	what                     string
	benchmark, figure, other string
	more, less               string
	headline                 bool
}{
	{"From commit to consumer, median in ms", "latency-500", figureP50, debeziumTLS, "later", "sooner", true},
	{"From commit to consumer, p99 in ms", "latency-500", figureP99, debeziumTLS, "later", "sooner", true},
	{
		"Sustained rows per second (5 s retention, logs not synced)", "sustained", figureRate, debeziumTLS,
		"faster", "slower", true,
	},
	{"Catching up, rows per second", "drain-" + headline, figureRate, "debezium-tuned", "faster", "slower", true},
	{"CPU per row with MySQL and Kafka, µs", "drain-" + headline, figureTotal, "debezium-tuned", "more", "less", false},
	{"Of that, MySQL and Kafka, µs", "drain-" + headline, figureServers, "debezium-tuned", "more", "less", false},
	{"Peak memory, MiB", "drain-" + headline, figurePeak, debeziumSmall, "more", "less", true},
	{"Start to first record, s", "drain-" + headline, figureFirst, "debezium-tuned", "later", "sooner", false},
}

func markdownRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// comparison returns the table against Debezium: its headline, or the whole with the plain relay beside it.
func (r *report) comparison(whole bool) (string, error) {
	var b strings.Builder
	if whole {
		b.WriteString("| Figure | Recommended setup | Debezium | Difference | Plain relay |\n|---|--:|--:|---|--:|\n")
	} else {
		b.WriteString("| Figure | Recommended setup | Debezium | Difference |\n|---|--:|--:|---|\n")
	}

	for _, line := range comparisons {
		ratios, err := r.ratios(line.benchmark, line.figure, line.other)
		if err != nil {
			return "", err
		}

		of := func(contestant string) string { return rangeOf(r.runsOf(line.benchmark, line.figure, contestant)) }
		cells := []string{line.what, of("production"), of(line.other), difference(ratios, line.more, line.less)}
		if whole {
			b.WriteString(markdownRow(append(cells, of("relay"))...))
		} else if line.headline {
			b.WriteString(markdownRow(cells...))
		}
	}
	return b.String(), nil
}

// sustained returns the table of the rates that were kept.
func (r *report) sustained() string {
	var b strings.Builder
	b.WriteString("| Setup | Runs | Rows per second | Its CPU per row, µs | MySQL's | MySQL's and Kafka's |\n")
	b.WriteString("|---|--:|--:|--:|--:|--:|\n")
	for _, p := range plotted {
		of := func(figure string) string { return rangeOf(r.runsOf("sustained", figure, p.contestant)) }
		if runs := len(r.runsOf("sustained", figureRate, p.contestant)); runs > 0 {
			b.WriteString(markdownRow(
				p.label, fmt.Sprint(runs), of(figureRate), of(figureCPU), of(figureMySQL), of(figureServers)))
		}
	}
	return b.String()
}

// disk returns the table that compares the kinds of key.
func (r *report) disk() (string, error) {
	t, err := r.table("sustained-disk")
	if err != nil {
		return "", err
	}

	var b strings.Builder
	b.WriteString("| Setup | Keys | Pages read per row | Pages written |\n|---|---|--:|--:|\n")
	for _, p := range plotted {
		for _, keys := range []struct{ suffix, label string }{{"", "Grow with time"}, {withRandomKeys, "Random"}} {
			name := p.contestant + keys.suffix
			read, measured := t.median(figurePagesRead, name)
			if !measured {
				continue
			}

			written, _ := t.median(figurePagesWritten, name)
			fmt.Fprintf(&b, "| %s | %s | %.2f | %.2f |\n", p.label, keys.label, read, written)
		}
	}
	return b.String(), nil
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
