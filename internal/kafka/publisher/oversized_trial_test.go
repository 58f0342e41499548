package publisher

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// The test is not parallel, because it counts what the process allocates.
func TestAGzipTrialReusesItsCompressorAfterEitherResult(t *testing.T) {
	const size = 200_000
	repetitive, random := bytes.Repeat([]byte{'a'}, size), make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)

	var trial gzipTrial
	allocations := testing.AllocsPerRun(10, func() {
		if trial.fits(random, size/10) {
			t.Error("random bytes fit")
		}
		if !trial.fits(repetitive, size/10) {
			t.Error("repetitive bytes do not fit")
		}
	})
	if allocations > 0 {
		t.Errorf("two trials made %v allocations", allocations)
	}
}
