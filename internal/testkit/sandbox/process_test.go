package sandbox_test

import (
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestPeakIsReadFromStatus(t *testing.T) {
	t.Parallel()
	got, err := sandbox.ParsePeak([]byte("VmPeak:\t 1234 kB\nVmHWM:\t   49664 kB\nVmRSS:\t 10 kB\n"))
	if err != nil || got != 49664<<10 {
		t.Errorf("parsePeak = %d, %v; want %d", got, err, 49664<<10)
	}
	if _, err := sandbox.ParsePeak([]byte("Name:\tx\n")); err == nil {
		t.Error("a process without memory has a peak")
	}
}
