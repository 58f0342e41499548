package main

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// plainSwitch is the value of a boolean flag without the method IsBoolFlag. For a value with that method, pflag prints
// --json[=true|false] instead of --json, and has no option against it. Parsing does not need the method.
type plainSwitch struct{ pflag.Value }

// printSwitchesPlainly makes the help of every command show each switch by its name alone. It waits until the help is
// printed, because cobra adds --help and the completion commands only when it runs.
func printSwitchesPlainly(root *cobra.Command) {
	usage := root.UsageFunc()
	root.SetUsageFunc(func(c *cobra.Command) error {
		makeSwitchesPlain(c)
		return usage(c)
	})
}

// makeSwitchesPlain must be called before the flags of c are printed.
func makeSwitchesPlain(c *cobra.Command) {
	c.LocalFlags().VisitAll(func(f *pflag.Flag) { // no switch is inherited
		if f.Value.Type() == "bool" {
			f.Value = plainSwitch{f.Value}
		}
	})
}
