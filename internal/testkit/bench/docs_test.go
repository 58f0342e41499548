package main

import (
	"os"
	"path/filepath"
	"testing"
)

// reportOf has the same runs for every figure of the table of CPU time.
func reportOf(ours, others []float64) *report {
	r := &report{}
	for _, line := range cpuLines {
		t := &table{Name: line.benchmark, Contestants: line.contestants}
		t.add(line.figure, 0, func(c string) []float64 {
			if c == "production" {
				return ours
			}
			return others
		})
		r.Tables = append(r.Tables, t)
	}
	return r
}

func TestBlocksOfAPageAreFilled(t *testing.T) {
	t.Parallel()
	r := reportOf([]float64{40, 20, 32}, []float64{11, 10, 9})
	page := "# Title\n" + blockBegin + "cpu -->\nold\n" + blockEnd + "text\n"
	got, err := r.fill(page)
	if err != nil {
		t.Fatal(err)
	}

	want := "# Title\n" + blockBegin + "cpu -->\n" +
		"| CPU time for each row | Publishing only | Production configuration | Debezium |\n" +
		"|---|--:|--:|--:|\n" +
		"| Kafka on the same machine | 10 µs | 32 µs | 10 µs |\n" +
		"| Kafka 2 ms away | 10 µs | 32 µs | 10 µs |\n" +
		"\nEach value is the median of at least 3 runs. Single runs differ from it by up to 38%.\n" +
		blockEnd + "text\n"
	if got != want {
		t.Errorf("the page is\n%s\nwant\n%s", got, want)
	}
	if again, err := r.fill(got); err != nil || again != got {
		t.Errorf("filled again it is\n%s, %v", again, err)
	}

	if _, err := reportOf([]float64{4, 2}, []float64{2, 1}).fill(page); err == nil {
		t.Error("two runs filled the table")
	}
	for _, bad := range []string{
		blockBegin + "nothing -->\n" + blockEnd, blockBegin + "cpu -->\n", blockBegin + "backlog -->\n" + blockEnd,
	} {
		if _, err := r.fill(bad); err == nil {
			t.Errorf("%q was filled", bad)
		}
	}
}

func TestAMedianHasTwoSignificantDigits(t *testing.T) {
	t.Parallel()
	for value, want := range map[float64]string{
		0.644: "0.64", 0.999: "1.0", 5: "5.0", 9.96: "10", 384: "380", 4751: "4,800", 1_172_100: "1,200,000",
	} {
		if got := twoDigits(value); got != want {
			t.Errorf("%v reads %q, want %q", value, got, want)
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
