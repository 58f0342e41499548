package main

import (
	"errors"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// Exit codes. 2 is Go's panic.
const (
	exitOK            = 0
	exitFailure       = 1
	exitSource        = 3
	exitPoison        = 4
	exitActive        = 5
	exitUnproved      = 6
	exitOpen          = 7
	exitUsage         = 64
	exitConfiguration = 78
)

// usageError is a command line that cannot be understood. execute adds a pointer to the command's help.
type usageError struct{ err error }

func (e usageError) Error() string { return e.err.Error() }

// errReported ends a command with exit 1 that has said already what is wrong.
var errReported = errors.New("reported")

// message returns what the user reads when a command fails. Only configuration errors and the commands that grant
// ACLs take several lines, so that each command can be copied.
func message(err error) string {
	if errors.As(err, new(*config.Faults)) {
		return err.Error()
	}
	text := relay.Sentence(err)
	if errors.Is(err, relay.ErrActive) {
		text += "; stop that one, or leave out --no-standby to take over when it ends"
	}

	// Joined errors have a line each, and several problems or sources can fail for one reason.
	lines := slices.Compact(strings.Split(text, "\n"))
	text, grants := setup.SplitGrants(problem.Join(lines...), err)
	text = quote.Terminal(text)
	if len(grants) == 0 {
		return text
	}

	lines = []string{text + "; as a Kafka administrator, run:"}
	for _, grant := range grants {
		lines = append(lines, "  "+quote.Terminal(grant.Command))
	}
	return strings.Join(lines, "\n")
}

func exitCode(err error) int {
	var (
		halt   *relay.HaltError
		faults *config.Faults
		rules  router.Faults
		usage  usageError
		conf   setup.ConfigError
	)
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &halt) && (halt.Poison != nil || halt.Columns()):
		return exitPoison
	case errors.As(err, &halt):
		return exitSource
	case errors.Is(err, relay.ErrActive):
		return exitActive
	case errors.Is(err, errUnproved):
		return exitUnproved
	case errors.Is(err, errProblemsRemain):
		return exitOpen
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &faults), errors.As(err, &rules), errors.As(err, &conf), errors.Is(err, relay.ErrTables):
		return exitConfiguration
	}
	return exitFailure
}
