package main

import (
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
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

// badNews is the negative answer of one of the questions, with a message. It may wrap the failure of another part of
// the command, because a row that is known to be missing matters more than a source that could not be checked.
type badNews struct{ error }

func (e badNews) Unwrap() error { return e.error }

// questions are the commands that find something out. They exit with 1 only for errReported and badNews. Any other
// failure means that they have no answer, and a script must not mistake that for a lost row.
var questions = []string{"status", "check", "verify", "trace", "watch", "checkpoint show", "dead-letter list"}

// exitCodeOf returns the code with which err ends the command c, which may be nil.
func exitCodeOf(c *cobra.Command, err error) int {
	code := exitCode(err)
	isQuestion := c != nil && slices.Contains(questions, strings.TrimPrefix(c.CommandPath(), "outbox-relay "))
	isAnswer := errors.Is(err, errReported) || errors.As(err, new(badNews))
	if code == exitFailure && isQuestion && !isAnswer {
		return exitUnproved
	}
	return code
}

// message returns what the user reads when a command fails. Only configuration errors and the commands that grant
// ACLs take several lines, so that each command can be copied.
func message(err error) string {
	if errors.As(err, new(*config.Faults)) {
		return err.Error()
	}
	text := status.Sentence(err)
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
