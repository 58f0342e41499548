package sandbox

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseTimer sleeps on a timerfd. Go's own timers can be a millisecond late in an idle process, which would double a
// short round trip.
type preciseTimer struct {
	fd   int
	file *os.File // reads fd through Go's poller, so that a sleep occupies no thread
}

func newPreciseTimer() (*preciseTimer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return &preciseTimer{fd, os.NewFile(uintptr(fd), "timerfd")}, nil
}

// sleep blocks for d, which must be positive.
func (t *preciseTimer) sleep(d time.Duration) error {
	if err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err := t.file.Read(expirations[:])
	return err
}

func (t *preciseTimer) close() { t.file.Close() }
