package main

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestSwitchesAreShownByTheirNamesAlone(t *testing.T) {
	t.Parallel()
	calls := []string{"man", "help all", "help status", "completion bash --help"}
	each((&cli{out: io.Discard, err: io.Discard}).rootCommand(), func(c *cobra.Command) {
		calls = append(calls, strings.TrimPrefix(c.CommandPath(), "outbox-relay")+" --help")
	})

	for _, call := range calls {
		var out strings.Builder
		root := (&cli{out: &out, err: io.Discard}).rootCommand()
		root.SetOut(&out)
		root.SetArgs(strings.Fields(call))
		if err := root.Execute(); err != nil || out.Len() == 0 || strings.Contains(out.String(), "true|false") {
			t.Errorf("%s: %v\n%s", call, err, &out)
		}
	}
}

func TestASwitchTakesAnOptionalValue(t *testing.T) {
	t.Parallel()
	for arg, want := range map[string]bool{"--json": true, "--json=true": true, "--json=false": false} {
		status, _, err := (&cli{out: io.Discard, err: io.Discard}).rootCommand().Find([]string{"status"})
		if err == nil {
			err = status.ParseFlags([]string{arg})
		}
		if got, _ := status.Flags().GetBool("json"); err != nil || got != want {
			t.Errorf("%s gives %t, %v", arg, got, err)
		}
	}
}
