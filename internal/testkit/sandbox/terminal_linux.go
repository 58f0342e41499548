package sandbox

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// TerminalWithInput returns a pseudo-terminal on which text has been typed.
func TerminalWithInput(tb TB, text string) *os.File {
	tb.Helper()
	terminal, keyboard := Terminal(tb)
	_, err := keyboard.WriteString(text)
	Require(tb, err)
	return terminal
}

// Terminal returns a pseudo-terminal, and its other end, which types on it and reads what it shows.
func Terminal(tb TB) (terminal, keyboard *os.File) {
	tb.Helper()
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY, 0)
		Require(tb, err)
		tb.Cleanup(func() { f.Close() })
		return f
	}
	keyboard = open("/dev/ptmx")
	Require(tb, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	Require(tb, err)
	return open(fmt.Sprintf("/dev/pts/%d", number)), keyboard
}
