package app

import (
	"regexp"
	"strings"

	"outbox-relay/internal/support/quote"
)

// shellWord matches a result of quote.Shell.
const shellWord = `(?:\$'(?:[^'\\]|\\.)*'|'[^']*'|\\'|[\w.,:/@%+=-])+`

var advisedCommand = regexp.MustCompile(
	`outbox-relay (?:checkpoint reset|(?:checkpoint set(?: --time)?|run --assume-columns|dismiss|` +
		`skip --topic) ` + shellWord + `|(?:verify|replay)(?: --(?:since|table|key|ids|loss) ` + shellWord + `)+|` +
		`verify\b|check\b|resume\b)`)

// CompleteAdvice adds the flags that select this run to the commands in advice. The packages that write advice do not
// know the command line. A command that already has f.Flags stays as it is.
func (f RunOptions) CompleteAdvice(advice string) string {
	var b strings.Builder
	for {
		at := advisedCommand.FindStringIndex(advice)
		if at == nil {
			return b.String() + advice
		}
		run := f
		if strings.HasPrefix(advice[at[0]:], "outbox-relay run") {
			run.Source = "" // a run covers all sources
			if f.DryRun {
				run.Flags += " --dry-run"
			}
		}
		switch verb := strings.Fields(advice[at[0]:at[1]])[1]; verb {
		case "verify", "replay", "dismiss", "check", "resume":
			run.Sink = SinkKafka // they have no --sink
		}
		b.WriteString(advice[:at[1]])
		advice = advice[at[1]:]
		if !strings.HasPrefix(advice, run.selectors()) {
			b.WriteString(run.selectors())
		}
	}
}

// selectors returns the flags that lead another command to this run's configuration and checkpoint.
func (f RunOptions) selectors() string {
	flags := f.Flags
	if f.Source != "" {
		flags += " --source " + quote.Shell(f.Source)
	}
	if f.Sink == SinkStdout && !f.DryRun {
		flags += " --sink stdout"
	}
	return flags
}
