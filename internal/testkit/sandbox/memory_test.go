package sandbox_test

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestPeakIsReadFromStatus(t *testing.T) {
	t.Parallel()
	status := "VmPeak:\t 1234 kB\nVmHWM:\t   49664 kB\nVmRSS:\t 10 kB\nRssAnon:\t 3 kB\nRssFile:\t 7 kB\n"
	peak, binary, err := sandbox.ParseMemory(status)
	if err != nil || peak != 49664<<10 || binary != 7<<10 {
		t.Errorf("parseMemory = %d, %d, %v; want %d, %d", peak, binary, err, 49664<<10, 7<<10)
	}
	if _, _, err := sandbox.ParseMemory("Name:\tx\n"); err == nil {
		t.Error("a process without memory has a peak")
	}
}
