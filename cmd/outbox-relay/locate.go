package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/status"
)

// The configuration file and the working directory of the unit and the image.
const (
	serviceConfig    = "/etc/outbox-relay/outbox-relay.yaml"
	serviceDirectory = "/var/lib/outbox-relay"
)

// locateCheckpoint leads a command to the relay's checkpoint, also from another directory. It fails if the running
// relay has another one, unless --set names the checkpoint.
func (a *cli) locateCheckpoint(cfg *config.Config) error {
	unconcerned := []string{"run", "status", "pause", "resume", "print", "grants", "schema", cobra.ShellCompRequestCmd}
	if a.command == nil || slices.Contains(unconcerned, a.command.Name()) {
		return nil
	}
	var running []status.Status
	if v, _, err := fetchStatus(cfg); err == nil {
		running = v.Sources
	}
	if !a.isSet("checkpoint.path=") {
		if dir := runningDirectory(cfg, running); dir != "" {
			a.anchor(cfg, dir)
		} else if err := a.anchorToService(cfg); err != nil {
			return err
		}
	}
	// check tries a configuration before it is rolled out. The other two ask the running relay to act.
	if a.isSet("checkpoint.") || slices.Contains([]string{"check", "skip", "dismiss"}, a.command.Name()) {
		return nil
	}
	for _, one := range cfg.Each() {
		own, theirs := setup.AbsoluteLocation(one), runningLocation(running, one.Name)
		switch {
		case theirs == "", sameLocation(own, theirs):
		case a.command.Name() == "move":
			return fmt.Errorf("the relay %s is still running with its checkpoint in %s; "+
				"stop all its instances, and run this command again", one.Name, theirs)
		default:
			return fmt.Errorf("the running relay %s has its checkpoint in %s, but this configuration leads to %s; "+
				"use the relay's configuration, or name the checkpoint with --set checkpoint.KEY=VALUE",
				one.Name, theirs, own)
		}
	}
	return nil
}

func (a *cli) isSet(prefix string) bool {
	return slices.ContainsFunc(a.sets, func(set string) bool { return strings.HasPrefix(set, prefix) })
}

func hasRelativeFile(cfg *config.Config) bool {
	return cfg.Checkpoint.Store == config.StoreFile && !filepath.IsAbs(cfg.Checkpoint.Path)
}

// anchor makes a relative checkpoint.path start at dir.
func (a *cli) anchor(cfg *config.Config, dir string) {
	if !sameFile(dir, ".") {
		cfg.Checkpoint.Path, a.anchored = filepath.Join(dir, cfg.Checkpoint.Path), cfg
	}
}

// runningDirectory returns the directory in which the running relay resolves a relative checkpoint.path, or "".
func runningDirectory(cfg *config.Config, running []status.Status) string {
	one := cfg.Each()[0]
	dir, found := strings.CutSuffix(runningLocation(running, one.Name), "/"+filepath.Clean(one.Checkpoint.Path))
	if !found || !hasRelativeFile(cfg) || !exists(dir+"/") {
		return ""
	}
	return dir + "/"
}

func runningLocation(running []status.Status, name string) string {
	for _, s := range running {
		if s.Name == name {
			return s.Checkpoint.Location
		}
	}
	return ""
}

// anchorToService resolves a relative checkpoint.path of the service's configuration as the stopped service would.
func (a *cli) anchorToService(cfg *config.Config) error {
	if !hasRelativeFile(cfg) || !sameFile(cfg.File, serviceConfig) || !exists(serviceDirectory) ||
		sameFile(serviceDirectory, ".") {
		return nil
	}
	for _, one := range cfg.Each() {
		here, there := setup.Absolute(one.Checkpoint.Path), filepath.Join(serviceDirectory, one.Checkpoint.Path)
		switch {
		case exists(here) && exists(there):
			return fmt.Errorf("checkpoint.path is relative, and could mean %s or the service's %s; "+
				"remove the one that is not used, or make checkpoint.path absolute", here, there)
		case exists(here):
			return nil
		}
	}
	a.anchor(cfg, serviceDirectory)
	return nil
}

// returnFiles gives the files that root has written beside another user's checkpoint to that user, who must read them.
func (a *cli) returnFiles() error {
	if a.anchored == nil || os.Geteuid() != 0 {
		return nil
	}
	var errs []error
	for _, one := range a.anchored.Each() {
		dir, name := filepath.Split(one.Checkpoint.Path)
		info, err := os.Stat(dir)
		if err != nil {
			continue
		}
		owner := info.Sys().(*syscall.Stat_t)
		entries, _ := os.ReadDir(dir) // root may read it
		for _, entry := range entries {
			file, err := entry.Info()
			if err != nil || !file.Mode().IsRegular() || !strings.HasPrefix(entry.Name(), name) {
				continue
			}
			if s := file.Sys().(*syscall.Stat_t); s.Uid == 0 && s.Nlink == 1 && owner.Uid != 0 {
				errs = append(errs, os.Lchown(dir+entry.Name(), int(owner.Uid), int(owner.Gid)))
			}
		}
	}
	return errors.Join(errs...)
}

// exists is also true if this user may not look.
func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func sameFile(a, b string) bool {
	first, errA := os.Stat(a)
	second, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(first, second)
}

// sameLocation compares directories, because a save replaces the file.
func sameLocation(a, b string) bool {
	return a == b || filepath.IsAbs(a) && filepath.IsAbs(b) && filepath.Base(a) == filepath.Base(b) &&
		sameFile(filepath.Dir(a), filepath.Dir(b))
}
