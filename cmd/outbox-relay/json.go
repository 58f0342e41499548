package main

import (
	"io"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
)

// A script that passes --json parses standard output before it looks at the exit code. A command that fails before it
// has a result would leave that script nothing to parse, so execute prints a shownFailure in place of the result.
// Commands need no code of their own for this.

// shownFailure is the JSON of a command, or of one of its sources, that has no result.
type shownFailure struct {
	Source   string `json:"source,omitempty"`
	Error    string `json:"error"`
	ExitCode int    `json:"exit_code"`
}

func failureOf(c *cobra.Command, source string, err error) shownFailure {
	return shownFailure{Source: source, Error: message(err), ExitCode: exitCodeOf(c, err)}
}

// jsonOutput is standard output under --json.
type jsonOutput struct {
	to io.Writer

	mu     sync.Mutex // guards writes, and is held during a write
	writes int
}

func (o *jsonOutput) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writes++
	return o.to.Write(p)
}

// jsonWrites returns how often the command has written JSON. Without --json, it returns 0.
func (a *cli) jsonWrites() int {
	if a.json == nil {
		return 0
	}
	a.json.mu.Lock()
	defer a.json.mu.Unlock()
	return a.json.writes
}

// printFailure prints err as JSON, unless a result has been printed since jsonWrites returned since. It does nothing
// without --json.
func (a *cli) printFailure(since int, source string, err error) {
	if a.json != nil && err != nil && a.jsonWrites() == since {
		_ = writeLine(a.json, failureOf(a.command, source, err)) // standard error has the same message
	}
}

// asksForJSON reports whether a command line has --json. The parsed flag cannot tell, because parsing stops at the
// first wrong flag.
func asksForJSON(args []string) (asks bool) {
	for _, arg := range args {
		value, hasValue := strings.CutPrefix(arg, "--json=")
		switch {
		case arg == "--":
			return asks
		case arg == "--json":
			asks = true
		case hasValue:
			on, err := strconv.ParseBool(value)
			asks = on || err != nil
		}
	}
	return asks
}
