package sandbox

import (
	"strings"
	"testing"
)

func waitsForEver() { <-make(chan struct{}) }

func waitsForTheTest(done <-chan struct{}) { <-done }

func TestOnlyAGoroutineThatCannotWakeIsALeak(t *testing.T) {
	go waitsForTheTest(t.Context().Done())
	go waitsForEver()

	Eventually(t, "the leak", func() bool { return strings.Contains(leakedGoroutines(), "waitsForEver") })
	if stacks := leakedGoroutines(); strings.Contains(stacks, "waitsForTheTest") {
		t.Errorf("a goroutine that will end is reported:\n%s", stacks)
	}
}
