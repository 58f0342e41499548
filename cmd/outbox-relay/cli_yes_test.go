package main

import (
	"testing"

	"github.com/spf13/cobra"
)

func TestEveryYesHasItsShortForm(t *testing.T) {
	var check func(*cobra.Command)
	check = func(c *cobra.Command) {
		if yes := c.Flag("yes"); yes != nil && yes.Shorthand != "y" {
			t.Errorf("%s lacks -y; use yesFlag", c.CommandPath())
		}
		for _, sub := range c.Commands() {
			check(sub)
		}
	}
	check(new(cli).rootCommand())
}
