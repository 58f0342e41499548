package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"outbox-relay/internal/support/quote"
)

var errNoCommand = errors.New(`no command was given; to start the relay, put "run" before the flags`)

// noArgs refuses arguments. For a command that has subcommands, an argument is a subcommand that does not exist.
func noArgs(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if err := misplacedFile(args[0]); err != nil {
		return usageError{err}
	}
	if !c.HasSubCommands() {
		return usageError{fmt.Errorf("%s takes no argument, got %q", c.CommandPath(), args[0])}
	}

	var names []string
	for _, below := range c.Commands() {
		names = append(names, below.Name())
	}
	switch _, notTable := parseTableNames(args[:1]); {
	case c.HasParent():
		return usageError{fmt.Errorf("unknown command %q; the subcommands of %s are %s",
			args[0], c.Name(), strings.Join(names, ", "))}
	case notTable == nil:
		return usageError{fmt.Errorf(`unknown command %q; to publish this table, put "run" before it`, args[0])}
	}
	return usageError{fmt.Errorf("unknown command %q%s", args[0], didYouMean(args[0], names))}
}

// misplacedFile returns an error if an argument looks like a configuration file.
func misplacedFile(arg string) error {
	if !slices.Contains([]string{".yaml", ".yml"}, filepath.Ext(arg)) {
		return nil
	}
	return fmt.Errorf("to use a configuration file, pass it as --config %s", quote.Shell(arg))
}

// flagError explains a flag that cannot be parsed.
func flagError(c *cobra.Command, err error) error {
	if c.HasSubCommands() && c.Flags().NArg() > 0 { // the flag may well be valid for the command that was meant
		return noArgs(c, c.Flags().Args())
	}
	if !c.HasParent() {
		return usageError{fmt.Errorf("%w; %w", err, errNoCommand)}
	}

	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok && unknown.GetSpecifiedShortnames() == "" {
		var names []string
		c.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, "--"+f.Name) })
		err = fmt.Errorf("%w%s", err, didYouMean("--"+unknown.GetSpecifiedName(), names))
	}
	return usageError{err}
}

// didYouMean returns a remark that offers the names most similar to typed, or "" if none is similar.
func didYouMean(typed string, names []string) string {
	var matcher cobra.Command // cobra offers its edit distance only for the names of subcommands
	for _, name := range names {
		matcher.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}

	for _, distance := range []int{1, 2} {
		matcher.SuggestionsMinimumDistance = distance
		if similar := matcher.SuggestionsFor(typed); len(similar) > 0 {
			return " (did you mean " + strings.Join(similar, " or ") + "?)"
		}
	}
	return ""
}
