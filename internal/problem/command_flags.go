package problem

import (
	"regexp"
	"strings"

	"outbox-relay/internal/support/quote"
)

// A step contains a command such as "outbox-relay dismiss 1a2b3c4d". When an operator copies the command, it must use
// the same configuration and checkpoint as the running relay, but the package that wrote the step has no access to the
// relay's command line. Flags.Complete therefore adds the flags afterwards, which gives, for example, "outbox-relay
// dismiss 1a2b3c4d --config /etc/relay.yaml --source orders".

// Flags are the flags of the running process that select its configuration and its checkpoint.
type Flags struct {
	Config string // --mysql first, and then --config, --brokers and --set; quoted for a shell, each after a space
	Source string // the value of --source; empty if there is only one source
	Stdout bool   // the process runs with --sink stdout
	DryRun bool   // the process runs with --dry-run
}

// CommandFlags says which flags a command accepts, in addition to --config and --set.
type CommandFlags struct {
	Source, Sink bool // the command accepts --source, or --sink
	// MayHaveOwnSet is set if a step may already give this command a --set flag. The last --set of a key wins, so Complete
	// inserts its flags directly after the command's name instead of appending them.
	MayHaveOwnSet bool
}

// FlagsByCommand lists the outbox-relay commands that steps may contain. A test compares it with the real commands.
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

// ruleSetting matches a --set flag in Flags.Config that changes a rule under tables, with or without quotes.
var ruleSetting = regexp.MustCompile(` --set (tables\S*|'tables('\\''|[^'])*')`)

// Complete returns command with those of the flags that the command accepts. A command that is not in FlagsByCommand,
// such as an SQL statement, is returned unchanged. Call Complete only once for each command, because a second call
// would add the flags again.
func (f Flags) Complete(command string) string {
	name, ok := commandName(command)
	if !ok {
		return command
	}

	accepts, flags := FlagsByCommand[name], f.Config
	if server, found := strings.CutPrefix(flags, " --mysql "); found && name == "config grants" {
		// For "config grants", --mysql has another meaning: it selects the SQL statements as the output. The server's address
		// is therefore passed as a setting.
		flags = " --set source.address=" + server
	}
	if name == "init" {
		flags = ruleSetting.ReplaceAllString(flags, "") // init writes the rules itself, so it rejects these flags
	}

	if f.Source != "" && accepts.Source {
		flags += " --source " + quote.Shell(f.Source)
	}
	// A dry run also has Stdout set. But it stores no checkpoint, so other commands must not get --sink stdout, which
	// selects the separate checkpoint of that sink.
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

// commandName returns the key in FlagsByCommand for a command line, such as "checkpoint set" for "outbox-relay
// checkpoint set --time T". It returns false if the line does not run one of those commands.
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
