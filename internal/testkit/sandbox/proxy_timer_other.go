//go:build !linux

package sandbox

import "time"

// preciseTimer is an ordinary sleep on the systems where no benchmark runs.
type preciseTimer struct{}

func newPreciseTimer() (*preciseTimer, error) { return &preciseTimer{}, nil }

func (*preciseTimer) sleep(d time.Duration) error {
	time.Sleep(d)
	return nil
}

func (*preciseTimer) close() {}
