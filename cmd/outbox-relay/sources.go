package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
)

// sourceFlag adds --source, which chooses one of several sources.
func sourceFlag(c *cobra.Command, source *string, otherwise string) {
	c.Flags().StringVar(source, "source", "", "the name of one of the configured sources; "+otherwise)
}

// loadSources loads the configuration. It also returns that of each relay that a command is about: all, or the one that
// --source names.
func (a *cli) loadSources(source string) (whole *config.Config, each []*config.Config, err error) {
	if whole, err = a.load(); err == nil {
		each, err = chosen(whole, source)
	}
	return whole, each, err
}

// loadOne loads the configuration of a command that is about one relay.
func (a *cli) loadOne(source string) (*config.Config, error) {
	cfg, err := a.load()
	if err != nil {
		return nil, err
	}
	return chooseOne(cfg, source)
}

func chosen(cfg *config.Config, source string) ([]*config.Config, error) {
	each := cfg.Each()
	if source == "" {
		return each, nil
	}
	var names []string
	for i, one := range each {
		if source == one.Name || len(cfg.Sources) > 0 && source == cfg.Sources[i].Name {
			return each[i : i+1], nil
		}
		names = append(names, one.Name)
	}
	return nil, usageError{fmt.Errorf("--source %s is not in this configuration, which has %s",
		source, strings.Join(names, ", "))}
}

func chooseOne(cfg *config.Config, source string) (*config.Config, error) {
	all, err := chosen(cfg, source)
	if err != nil {
		return nil, err
	}
	if len(all) > 1 {
		return nil, usageError{fmt.Errorf("the configuration has %d sources: choose one with --source", len(all))}
	}
	return all[0], nil
}
