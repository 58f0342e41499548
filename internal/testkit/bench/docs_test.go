package main

import (
	"os"
	"path/filepath"
	"testing"
)

func smallReport() *report {
	t := &table{Name: "drain-mixed-long", Contestants: []string{"relay", "production", "debezium-tuned"}}
	rates := map[string][]float64{"relay": {150_000, 160_000, 155_000}, "debezium-tuned": {20_000}}
	rates["production"] = []float64{120_000}
	costs := map[string][]float64{"relay": {4}, "production": {20}, "debezium-tuned": {60}}
	t.add(figureRate, 0, func(c string) []float64 { return rates[c] })
	t.add(figureTotal, 2, func(c string) []float64 { return costs[c] })
	servers := map[string][]float64{"relay": {1}, "production": {11}, "debezium-tuned": {4}}
	t.add(figureServers, 2, func(c string) []float64 { return servers[c] })
	sustained := func(ours, theirs float64) *table {
		run := &table{Name: "sustained", Contestants: t.Contestants}
		kept := map[string][]float64{"production": {ours}, "debezium-tuned": {theirs}}
		run.add(figureRate, 0, func(c string) []float64 { return kept[c] })
		return run
	}
	latency := &table{Name: "latency-500", Contestants: t.Contestants}
	medians := map[string][]float64{"relay": {0.5}, "production": {0.8}, "debezium-tuned": {12}}
	latency.add(figureP50, 2, func(c string) []float64 { return medians[c] })
	luckier := &table{Name: latency.Name, Contestants: t.Contestants}
	medians["production"] = []float64{0.6}
	luckier.add(figureP50, 2, func(c string) []float64 { return medians[c] })
	return &report{Tables: []*table{t, sustained(4000, 2000), sustained(4500, 3000), luckier, latency}}
}

func TestBlocksOfAPageAreFilled(t *testing.T) {
	t.Parallel()
	page := "# Title\n" + blockBegin + "summary -->\nold\n" + blockEnd + "text\n"
	got, err := smallReport().fill(page)
	if err != nil {
		t.Fatal(err)
	}
	want := "# Title\n" + blockBegin + "summary -->\n" +
		"| Figure | Recommended setup | Debezium | Difference | Plain relay |\n" +
		"|---|--:|--:|---|--:|\n" +
		"| From commit to consumer, median in ms | 0.80 | 12.00 | 15× sooner | 0.50 |\n" +
		"| Sustained with deleting, rows per second | 4500 | 3000 | 1.5× faster | |\n" +
		"| Catching up, rows per second | 120000 | 20000 | 6.0× faster | 155000 |\n" +
		"| CPU per row with MySQL and Kafka, µs | 20.0 | 60.0 | 3.0× less CPU | 4.0 |\n" +
		"| Of that, MySQL and Kafka, µs | 11.0 | 4.0 | 2.8× more CPU | 1.0 |\n" +
		blockEnd + "text\n"
	if _, err := new(report).fill(page); err == nil {
		t.Error("a run without the headline workload filled the summary")
	}
	if got != want {
		t.Errorf("the page is\n%s\nwant\n%s", got, want)
	}
	if again, err := smallReport().fill(got); err != nil || again != got {
		t.Errorf("filled again it is\n%s, %v", again, err)
	}
	for _, bad := range []string{blockBegin + "nothing -->\n" + blockEnd, blockBegin + "summary -->\n"} {
		if _, err := smallReport().fill(bad); err == nil {
			t.Errorf("%q was filled", bad)
		}
	}
}

func TestASmallDifferenceIsNotClaimed(t *testing.T) {
	t.Parallel()
	line := summaryLine{more: "more", less: "less"}
	for ratio, want := range map[float64]string{
		0.5: "2.0× less", 0.9: "about equal", 1.05: "about equal", 1.3: "1.3× more",
	} {
		if got := line.difference(ratio); got != want {
			t.Errorf("a ratio of %v reads %q, want %q", ratio, got, want)
		}
	}
}

func TestRatiosUseDebeziumsBetterConfiguration(t *testing.T) {
	t.Parallel()
	values := map[string][]float64{"production": {100}, "debezium": {20}, "debezium-tuned": {10}}
	for figure, want := range map[string]float64{figureRate: 20, figureCPU: 10} {
		drain := &table{Contestants: []string{"production", "debezium", "debezium-tuned"}}
		drain.add(figure, 0, func(c string) []float64 { return values[c] })
		if _, got, _ := drain.againstDebezium(figure); got != want {
			t.Errorf("%s: compared with %v, want %v", figure, got, want)
		}
	}
}

// The pages show the figures of the file beside them, to the letter.
func TestPagesAreThoseOfTheFigures(t *testing.T) {
	t.Parallel()
	const root = "../../.."
	files, err := documentation(root)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(filepath.Join(root, name)); err != nil || string(got) != want {
			t.Errorf("%s is not what `bench docs` writes (%v)", name, err)
		}
	}
}
