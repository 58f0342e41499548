package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// version and commit may be set by the linker, for builds outside a clone.
var version, commit string

func (a *cli) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the relay's version, its commit and the Go version", Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(a.out, versionLine())
			return err
		},
	}
}

func versionLine() string {
	v, c := buildVersion()
	return fmt.Sprintf("outbox-relay %s, commit %s, %s", v, c, runtime.Version())
}

// buildVersion returns what the linker set, or else what the Go tool derived from the clone's tags and commit.
func buildVersion() (v, c string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		if info.Main.Version != "(devel)" {
			v = info.Main.Version
		}
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				c = s.Value
			}
		}
	}
	return cmp.Or(version, v, "dev"), cmp.Or(commit, c, "unknown")
}
