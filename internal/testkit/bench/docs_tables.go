package main

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// This file writes the tables of the documentation. Each cell is the median of several runs, in a plain unit.

// leastRuns is how many runs a published median needs.
const leastRuns = 3

// The names of the setups in the documentation.
const (
	publishingOnly          = "Publishing only"
	productionConfiguration = "Production configuration"
)

// tableLine is a line of a comparison. Its contestants are in the order of the columns; "" was not measured.
type tableLine struct {
	what              string
	benchmark, figure string
	unit              string
	contestants       []string
}

// beside returns the contestants for the usual three columns.
func beside(debezium string) []string { return []string{"tls", "production", debezium} }

const (
	oneMachine  = "latency-500"
	longBacklog = "drain-" + headline
)

// headlineLines are the README's comparison.
var headlineLines = []tableLine{
	{"Median latency, with Kafka on the same machine", oneMachine, figureP50, "ms", beside(debeziumLatency)},
	{"Median latency, with Kafka 2 ms away", oneMachine + "-2ms", figureP50, "ms", beside(debeziumLatency)},
	{"p99 latency, with Kafka on the same machine", oneMachine, figureP99, "ms", beside(debeziumLatency)},
	{"p99 latency, with Kafka 2 ms away", oneMachine + "-2ms", figureP99, "ms", beside(debeziumLatency)},
	{"Clearing a backlog", longBacklog, figureRate, "rows/s", beside(debeziumBacklog)},
	{"Sustained load", "sustained", figureRate, "rows/s", tunedForHighRate},
	{"Peak memory", longBacklog, figurePeak, "MiB", beside(debeziumSmall)},
}

var tunedForHighRate = []string{"tls" + forHighRate, "production" + forHighRate, debeziumSteady + forHighRate}

// latencyLines have a fourth column, for the direct writer.
func latencyLines() (lines []tableLine) {
	for _, where := range []struct{ label, suffix, tls, direct string }{
		{"The same machine", "", "tls", "direct"},
		{"2 ms", "-2ms", "tls", "direct"},
		{"10 ms", "-10ms", "", "direct"},
		{"10 ms, with 24 partitions", "-10ms-24-partitions", "", ""},
	} {
		benchmark, contestants := oneMachine+where.suffix, []string{where.tls, "production", debeziumLatency, where.direct}
		lines = append(lines,
			tableLine{where.label + ": median", benchmark, figureP50, "ms", contestants},
			tableLine{where.label + ": p99", benchmark, figureP99, "ms", contestants})
	}
	return lines
}

var cpuLines = []tableLine{
	{"Kafka on the same machine", oneMachine, figureMessage, "µs", beside(debeziumLatency)},
	{"Kafka 2 ms away", oneMachine + "-2ms", figureMessage, "µs", beside(debeziumLatency)},
}

var backlogLines = []tableLine{
	{"Rate, with Kafka on the same machine", longBacklog, figureRate, "rows/s", beside(debeziumBacklog)},
	{"Rate, with Kafka 10 ms away", longBacklog + "-10ms", figureRate, "rows/s", beside(debeziumBacklog)},
	{"The program's CPU time for each row", longBacklog, figureCPU, "µs", beside(debeziumBacklog)},
	{"MySQL's and Kafka's CPU time for each row", longBacklog, figureServers, "µs", beside(debeziumBacklog)},
	{"Peak memory", longBacklog, figurePeak, "MiB", beside(debeziumSmall)},
	{"Time from the start to the first record", longBacklog, figureFirst, "s", beside(debeziumBacklog)},
}

// sustainedLines have a fourth column, for the job alone.
func sustainedLines() []tableLine {
	publishers := tunedForHighRate
	with := func(last string) []string { return []string{publishers[0], publishers[1], publishers[2], last} }
	return []tableLine{
		{"Rate", "sustained", figureRate, "rows/s", with("job" + forHighRate)},
		{"The program's CPU time for each row", "sustained", figureCPU, "µs", with("")},
		{"MySQL's and Kafka's CPU time for each row", "sustained", figureServers, "µs", with("job" + forHighRate)},
	}
}

func markdownRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// comparison returns a table, followed by a sentence on how far its single runs lie from the medians. corner heads the
// first column, and more heads the columns after Debezium's.
func (r *report) comparison(corner string, lines []tableLine, more ...string) (string, error) {
	var b strings.Builder
	columns := append([]string{corner, publishingOnly, productionConfiguration, "Debezium"}, more...)
	b.WriteString(markdownRow(columns...) + "|---|" + strings.Repeat("--:|", len(columns)-1) + "\n")

	var farthest float64
	for _, l := range lines {
		cells := []string{l.what}
		for _, contestant := range l.contestants {
			if contestant == "" {
				cells = append(cells, "–")
				continue
			}

			s, err := r.spread(l.benchmark, l.figure, contestant)
			if err != nil {
				return "", err
			}
			cells = append(cells, twoDigits(s.Median)+" "+l.unit)
			farthest = max(farthest, s.Max/s.Median-1, 1-s.Min/s.Median)
		}
		b.WriteString(markdownRow(cells...))
	}

	fmt.Fprintf(&b, "\nEach value is the median of at least %d runs. Single runs differ from it by up to %.0f%%.\n",
		leastRuns, math.Ceil(100*farthest))
	return b.String(), nil
}

// spread returns a contestant's figure, if it has enough runs to be published.
func (r *report) spread(benchmark, figureName, contestant string) (spread, error) {
	t, err := r.table(benchmark)
	if err != nil {
		return spread{}, err
	}
	for _, f := range t.Figures {
		if s := f.Values[contestant]; f.Name == figureName && s.Runs >= leastRuns {
			return s, nil
		}
	}
	return spread{}, fmt.Errorf("%s has fewer than %d runs of %q for %s", benchmark, leastRuns, figureName, contestant)
}

// twoDigits rounds a positive value to two significant digits, and groups its thousands.
func twoDigits(value float64) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(value, 'e', 1, 64), 64) // it parses what it has formatted
	decimals := max(1-int(math.Floor(math.Log10(rounded))), 0)
	text := strconv.FormatFloat(rounded, 'f', decimals, 64)
	for i := len(text) - 3; decimals == 0 && i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// roundTrips returns the table of what the proxies really added in the latency benchmarks.
func (r *report) roundTrips() (string, error) {
	var b strings.Builder
	b.WriteString("| Nominal round trip to Kafka | Added for Kafka | Added for MySQL |\n|---|--:|--:|\n")
	for _, distance := range []int{2, 10} {
		t, err := r.table(fmt.Sprintf("%s-%dms", oneMachine, distance))
		if err != nil {
			return "", err
		}
		m := t.RoundTrips
		fmt.Fprintf(&b, "| %d ms | %.1f ms | %.1f ms |\n", distance, m.Kafka-m.KafkaDirect, m.MySQL-m.MySQLDirect)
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
	b.WriteString(markdownRow("Per row, until it is gone", productionConfiguration, publishingOnly+", and a job", "Ratio"))
	b.WriteString("|---|--:|--:|--:|\n")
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
