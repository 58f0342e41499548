package sandbox

import (
	"strings"
	"testing/fstest"
)

// Parts that the tests reach directly.
var (
	Cached      = cached
	NewFolder   = newFolder
	ParseMemory = parseMemory
	SelectionOf = selectionOf
	UnzipMySQL  = unzipMySQL
)

// ProgramHasServers reports whether a program that is not a test gets servers without asking for them.
func ProgramHasServers() bool { return runMode{}.hasServers() }

// WatchPid gives the watchdog a process that this package did not start, so that nothing
// but the watchdog can end it.
func WatchPid(pid int) error {
	dog, err := theWatchdog()
	if err != nil {
		return err
	}
	dog.watchProcess(pid)
	return nil
}

// FindDebianSource reads apt's configuration from files.
func FindDebianSource(etc fstest.MapFS, haveDebianKeyring bool) (uri, keyring string, err error) {
	s, err := findDebianSource(etc, func(path string) bool { return haveDebianKeyring && path == debianKeyring })
	return s.uri, s.keyring, err
}

// MySQLSources returns the apt sources that MySQL is fetched from, given the files of /etc.
func MySQLSources(etc fstest.MapFS) (string, error) {
	return aptSources(etc, mysqlRelease, func(string) bool { return true })
}

// ShellCommand returns how a shell script runs the program of m with the script's arguments.
func ShellCommand(m *MySQL) string {
	return "'" + strings.Join(m.program.argv, "' '") + "' \"$@\" '" + strings.Join(m.program.paths, "' '") + "'"
}
