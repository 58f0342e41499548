package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/support/quote"
)

var (
	passwordInAddress = regexp.MustCompile(`(?s)^([^:]*://[^:@]*|[^:@]*)(?::.*)?(@[^@]*)$`)
	notInVariable     = regexp.MustCompile(`\W+`)
	onlyReference     = regexp.MustCompile(`^\$\{env:\w+\}$`)
)

// printQuestions prints each answer as a whole command, on a line of its own.
func (a *cli) printQuestions(p operate.Proposed) {
	command, hidden := a.repeatedInit()
	for _, q := range p.Questions {
		printWrapped(a.err, "not ready: "+q.Text)
		for _, answer := range q.Answers {
			printWrapped(a.err, "  If "+answer.If+":")
			fmt.Fprintln(a.err, "   ", command, answer.Flag, quote.Shell(answer.Value))
		}
	}

	if len(p.Questions) > 0 {
		printWrapped(a.err, "Run one of these, and save its output in place of this file.")
		if len(hidden) > 0 {
			printWrapped(a.err, "They show no secrets, so first export "+strings.Join(hidden, " and ")+".")
		}
	}
}

// repeatedInit returns the present command without its secrets, and the environment variables that must have those.
func (a *cli) repeatedInit() (command string, variables []string) {
	flags := a.command.Flags()
	words := []string{"outbox-relay init"}
	for _, table := range flags.Args() {
		words = append(words, quote.Shell(table))
	}

	flags.Visit(func(f *pflag.Flag) {
		values := []string{f.Value.String()}
		if list, isList := f.Value.(pflag.SliceValue); isList {
			values = list.GetSlice()
		}
		for _, value := range values {
			if f.Name == "set" && slices.Contains(a.serverSettings(), value) { // the user typed --mysql or --brokers
				continue
			}

			word, variable := withoutSecret(f.Name, value)
			if word == f.NoOptDefVal {
				words = append(words, "--"+f.Name)
			} else {
				words = append(words, "--"+f.Name+"="+word)
			}
			if variable != "" {
				variables = append(variables, variable)
			}
		}
	})
	return strings.Join(words, " "), variables
}

// withoutSecret returns a flag's value as a shell word. If it had a secret, that must now be in a variable.
func withoutSecret(flag, value string) (word, variable string) {
	key, setting, _ := strings.Cut(value, "=")
	bare := passwordInAddress.ReplaceAllString(value, "$1$2")
	isPath := strings.HasSuffix(key, "_file") || strings.HasSuffix(key, "_ca")
	isPlainURL := strings.HasSuffix(key, "_url") && !strings.ContainsAny(setting, "@?")
	refersToSecret := isPath || isPlainURL || onlyReference.MatchString(setting)
	isSecret := flag == "set" && !refersToSecret && mayBeSecret(key, setting)

	switch {
	case flag == "mysql" && bare != value:
		return quote.Shell(bare), "MYSQL_PASSWORD"
	case isSecret:
		variable = strings.ToUpper(notInVariable.ReplaceAllString(strings.Replace(key, "source.", "mysql.", 1), "_"))
		return quote.Shell(key) + `="$` + variable + `"`, variable
	}
	return quote.Shell(value), ""
}
