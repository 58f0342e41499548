package problem

import (
	"regexp"
	"strings"

	"outbox-relay/internal/support/quote"
)

// Flags lead a printed command to the configuration and the checkpoint of one run. The packages that write steps do not
// know the command line.
type Flags struct {
	Config string // --mysql, --config and --set, in that order, quoted, each after a space
	Source string // the value of --source; empty with only one source
	Stdout bool   // the run has --sink stdout
	DryRun bool
}

// CommandFlags says which of the flags a command takes, besides --config and --set.
type CommandFlags struct {
	Source, Sink bool
	// MayHaveOwnSet is set if the command may have a --set of its own, which must come last to win.
	MayHaveOwnSet bool
}

// FlagsByCommand has the commands that steps may contain. A test compares it with the real commands.
var FlagsByCommand = map[string]CommandFlags{
	"check":               {Source: true},
	"checkpoint move":     {Source: true},
	"checkpoint reset":    {Source: true, Sink: true, MayHaveOwnSet: true},
	"checkpoint set":      {Source: true, Sink: true},
	"checkpoint show":     {Source: true, Sink: true},
	"config grants":       {Source: true},
	"config print":        {},
	"dead-letter discard": {Source: true},
	"dead-letter list":    {Source: true},
	"dead-letter redrive": {Source: true},
	"dismiss":             {Source: true},
	"fix":                 {Source: true},
	"init":                {Source: true},
	"pause":               {Source: true},
	"replay":              {Source: true},
	"resume":              {Source: true},
	"run":                 {Sink: true},
	"skip":                {Source: true, Sink: true},
	"status":              {Source: true},
	"switch-mode":         {Source: true},
	"trace":               {Source: true},
	"verify":              {Source: true},
	"watch":               {Source: true},
}

// ruleSetting matches a --set of a rule in Flags.Config, with or without quotes.
var ruleSetting = regexp.MustCompile(` --set (tables\S*|'tables('\\''|[^'])*')`)

// Complete adds the flags to one whole command, if it is one of Verbs. Call it once for each command.
func (f Flags) Complete(command string) string {
	name, ok := commandName(command)
	if !ok {
		return command
	}
	accepts, flags := FlagsByCommand[name], f.Config
	if server, found := strings.CutPrefix(flags, " --mysql "); found && name == "config grants" {
		flags = " --set source.address=" + server // there, --mysql selects the SQL statements
	}
	if name == "init" {
		flags = ruleSetting.ReplaceAllString(flags, "") // init writes the rules itself, and refuses these
	}

	if f.Source != "" && accepts.Source {
		flags += " --source " + quote.Shell(f.Source)
	}
	switch {
	case f.DryRun && name == "run":
		flags += " --dry-run"
	case f.Stdout && !f.DryRun && accepts.Sink:
		flags += " --sink stdout"
	}
	if start := "outbox-relay " + name; accepts.MayHaveOwnSet {
		return start + flags + command[len(start):]
	}
	return command + flags
}

func commandName(command string) (string, bool) {
	words := strings.SplitN(command, " ", 4)
	if words[0] != "outbox-relay" {
		return "", false
	}
	for end := min(len(words), 3); end > 1; end-- {
		name := strings.Join(words[1:end], " ")
		if _, ok := FlagsByCommand[name]; ok {
			return name, true
		}
	}
	return "", false
}
