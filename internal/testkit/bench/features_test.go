package main

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/kittest"
)

func TestFeaturesAreChosenByTheStartOfTheirNames(t *testing.T) {
	t.Parallel()
	chosen, err := chooseFeatures([]string{"rules", "avro"})
	kittest.Must(t, err)
	var names []string
	for _, f := range chosen {
		names = append(names, f.name)
	}
	kittest.Equal(t, strings.Join(names, " "), "default avro rules-column rules-path avro-binary")

	chosen, err = chooseFeatures(nil)
	kittest.Must(t, err)
	kittest.Equal(t, len(chosen), len(allFeatures()))

	_, err = chooseFeatures([]string{"avro", "xml"})
	kittest.Refused(t, err, `no feature begins with "xml"; the features are default, avro, `)
}

func TestTheTableOfFeaturesHasRatiosOfMedians(t *testing.T) {
	t.Parallel()
	measured := costs{
		{"small", defaultRule}: {{4, 8}, {90, 10}, {5, 11}}, {"large", defaultRule}: {{200, 250}},
		{"small", rulesOnColumn}: {{10, 5}}, {"large", rulesOnColumn}: {{300, 500}},
		{"small", rulesOnPath}: {{60, 30}},
	}
	var out strings.Builder
	measured.print(&out, inputsOf(100_000), []feature{{name: rulesOnColumn, about: "A"}, {name: rulesOnPath, about: "B"}})

	lines := strings.Split(out.String(), "\n")
	kittest.Equal(t, lines[2], "| `rules-column` | A | 10 | 2.00× | 0.50× | 300 | 1.50× | 2.00× |")
	kittest.Equal(t, lines[3], "| `rules-path` | B | 60 | 12× | 3.00× | failed | | |")
	kittest.Equal(t, lines[5], "- The small input has 100000 rows of about 343 bytes, and the default rule publishes "+
		"100000 rows per second. `rules-path` takes 6.00× the CPU time of `rules-column`.")
}
