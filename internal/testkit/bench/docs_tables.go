package main

import (
	"errors"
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

// setupHeadings returns the headings of a table that has a column for each setup, followed by any further columns.
func setupHeadings(corner string, more ...string) []string {
	return append([]string{corner, publishingOnly, productionConfiguration, "Debezium"}, more...)
}

// tableLine is a line of a comparison. Its contestants are in the order of the columns; "" was not measured.
type tableLine struct {
	what              string
	benchmark, figure string
	unit              string
	contestants       []string
}

// setups returns the contestants for the three columns of setupHeadings.
func setups(debezium string) []string { return []string{"tls", "production", debezium} }

const (
	oneMachine     = "latency-500"
	morePartitions = oneMachine + "-10ms-24-partitions"
	longBacklog    = "drain-" + headline
)

// headlineLines are the README's comparison.
var headlineLines = []tableLine{
	{"Median latency, with Kafka on the same machine", oneMachine, figureP50, "ms", setups(debeziumLatency)},
	{"Median latency, with Kafka 2 ms away", oneMachine + "-2ms", figureP50, "ms", setups(debeziumLatency)},
	{"p99 latency, with Kafka on the same machine", oneMachine, figureP99, "ms", setups(debeziumLatency)},
	{"p99 latency, with Kafka 2 ms away", oneMachine + "-2ms", figureP99, "ms", setups(debeziumLatency)},
	{"Clearing a backlog", longBacklog, figureRate, "rows/s", setups(debeziumBacklog)},
	{"Sustained load", "sustained", figureRate, "rows/s", tunedForHighRate},
	{"Peak memory", longBacklog, figurePeak, "MiB", setups(debeziumSmall)},
}

var tunedForHighRate = []string{"tls" + forHighRate, "production" + forHighRate, debeziumSteady + forHighRate}

// latencyLines have a fourth column, for the direct writer.
func latencyLines() []tableLine {
	contestants := append(setups(debeziumLatency), "direct")
	return []tableLine{
		{"Median, with Kafka on the same machine", oneMachine, figureP50, "ms", contestants},
		{"p99, with Kafka on the same machine", oneMachine, figureP99, "ms", contestants},
		{"Median, with Kafka 2 ms away", oneMachine + "-2ms", figureP50, "ms", contestants},
		{"p99, with Kafka 2 ms away", oneMachine + "-2ms", figureP99, "ms", contestants},
	}
}

var cpuLines = []tableLine{
	{"Kafka on the same machine", oneMachine, figureMessage, "µs", setups(debeziumLatency)},
	{"Kafka 2 ms away", oneMachine + "-2ms", figureMessage, "µs", setups(debeziumLatency)},
}

var backlogLines = []tableLine{
	{"Rate", longBacklog, figureRate, "rows/s", setups(debeziumBacklog)},
	{"The program's CPU time for each row", longBacklog, figureCPU, "µs", setups(debeziumBacklog)},
	{"MySQL's and Kafka's CPU time for each row", longBacklog, figureServers, "µs", setups(debeziumBacklog)},
	{"Peak memory", longBacklog, figurePeak, "MiB", setups(debeziumSmall)},
	{"Time from the start to the first record", longBacklog, figureFirst, "s", setups(debeziumBacklog)},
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

var sideHeadings = []string{
	"Across a link of 10 ms", "Relay beside Kafka", "Relay beside MySQL", "Debezium beside Kafka",
	"Debezium beside MySQL",
}

// sides returns the contestants for the columns of sideHeadings. debezium is "" if only the relay was measured.
func sides(relay, debezium string) []string {
	if debezium == "" {
		return []string{relay + besideKafka, relay, "", ""}
	}
	return []string{relay + besideKafka, relay, debezium + besideKafka, debezium}
}

// sideLines compare the two sides of a long link.
var sideLines = []tableLine{
	{"Median latency", oneMachine + "-10ms", figureP50, "ms", sides("production", debeziumLatency)},
	{"p99 latency", oneMachine + "-10ms", figureP99, "ms", sides("production", debeziumLatency)},
	{"Median latency, 24 partitions", morePartitions, figureP50, "ms", []string{"", "production", "", debeziumLatency}},
	{"p99 latency, 24 partitions", morePartitions, figureP99, "ms", []string{"", "production", "", debeziumLatency}},
	{"Clearing a backlog", longBacklog + "-10ms", figureRate, "rows/s", sides("production", debeziumBacklog)},
	{"Publishing a snapshot", longBacklog + "-10ms", figureRate, "rows/s", sides("snapshot", "")},
	{"Deleting published rows", "cleanup-10ms", figureDeleted, "rows/s", sides("production", "")},
}

func markdownRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// comparison returns a table, followed by a sentence on how far its single runs lie from the medians.
func (r *report) comparison(headings []string, lines []tableLine) (string, error) {
	text, farthest, err := r.medians(headings, lines)
	if err != nil {
		return "", err
	}
	const variation = "\nEach value is the median of at least %d runs. Single runs differ from it by up to %.0f%%.\n"
	return text + fmt.Sprintf(variation, leastRuns, math.Ceil(100*farthest)), nil
}

// medians returns a table of medians. farthest is the largest difference between a single run and its median, as a
// fraction of that median.
func (r *report) medians(headings []string, lines []tableLine) (text string, farthest float64, err error) {
	var b strings.Builder
	b.WriteString(markdownRow(headings...) + "|---|" + strings.Repeat("--:|", len(headings)-1) + "\n")

	for _, l := range lines {
		cells := []string{l.what}
		for _, contestant := range l.contestants {
			if contestant == "" {
				cells = append(cells, "–")
				continue
			}

			s, err := r.spread(l.benchmark, l.figure, contestant)
			if err != nil {
				return "", 0, err
			}
			cells = append(cells, twoDigits(s.Median)+" "+l.unit)
			farthest = max(farthest, s.Max/s.Median-1, 1-s.Min/s.Median)
		}
		b.WriteString(markdownRow(cells...))
	}
	return b.String(), farthest, nil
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

// compression returns a sentence on what LZ4 saves.
func (r *report) compression() (string, error) {
	plain, plainErr := r.spread(longBacklog, figureStored, "tls")
	compressed, compressedErr := r.spread(longBacklog, figureStored, "lz4")
	if err := errors.Join(plainErr, compressedErr); err != nil {
		return "", err
	}
	return wrap(fmt.Sprintf("With LZ4, a row of this backlog takes %s bytes in Kafka instead of %s.",
		twoDigits(compressed.Median), twoDigits(plain.Median))), nil
}

// roundTrips returns the table of what the proxies really added in the latency benchmarks.
func (r *report) roundTrips() (string, error) {
	zones, zonesErr := r.table(oneMachine + "-2ms")
	regions, regionsErr := r.table(oneMachine + "-10ms")
	if err := errors.Join(zonesErr, regionsErr); err != nil {
		return "", err
	}

	line := func(place string, m *roundTrips) string {
		return fmt.Sprintf("| %s | %.1f ms | %.1f ms |\n", place, m.Kafka-m.KafkaDirect, m.MySQL-m.MySQLDirect)
	}
	return "| The program runs | Added for Kafka | Added for MySQL |\n|---|--:|--:|\n" +
		line("With Kafka 2 ms away", zones.RoundTrips) +
		line("Beside Kafka, across a link of 10 ms", regions.RoundTripsBesideKafka) +
		line("Beside MySQL, across a link of 10 ms", regions.RoundTrips), nil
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
