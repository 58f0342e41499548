package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/status"
)

// A command that reaches a standby names the instance that saved the checkpoint. It never calls that one: whoever can
// write the checkpoint would then choose where the token goes.

// lastSaveTimeout bounds the read, because these commands must also work without a server or its password.
const lastSaveTimeout = 2 * time.Second

// pointToActive adds to a command's failure where to run it, for each selected source for which this is a standby.
func (a *cli) pointToActive(failure error, source string) error {
	if exitCode(failure) != exitFailure || errors.Is(failure, errReported) || a.checked == nil {
		return failure
	}
	running, _, err := fetchStatus(a.checked)
	if err != nil || only(running, source) != nil {
		return failure
	}

	for i, save := range lastSaves(a.checked, running.Sources) {
		switch {
		case save == "":
		case len(running.Sources) == 1:
			failure = errors.Join(failure, errors.New(save))
		default:
			failure = errors.Join(failure, fmt.Errorf("%s stands by here: %s", running.Sources[i].Name, save))
		}
	}
	return failure
}

// lastSaves returns for each source a sentence that names its active instance, or "". It is not escaped.
func lastSaves(cfg *config.Config, sources []status.Status) []string {
	ctx, cancel := context.WithTimeout(context.Background(), lastSaveTimeout)
	defer cancel()
	each, saves := cfg.Each(), make([]string, len(sources))
	var wg sync.WaitGroup
	for i, s := range sources {
		if !standsBy(&s) {
			continue
		}
		wg.Go(func() {
			c, err := checkpointOf(ctx, each, &s)
			// A command that edits the checkpoint leaves its own name, and no HOST/PID.
			if err == nil && c.Instance != s.Instance && strings.Contains(c.Instance, "/") {
				saves[i] = fmt.Sprintf("the checkpoint was last saved by %s, %s ago; run commands there",
					c.Instance, spanSince(time.Now(), c.Time))
			}
		})
	}
	wg.Wait()
	return saves
}

// standsBy reports whether another instance leads. A lone relay has the role of a standby too, until it can work.
func standsBy(s *status.Status) bool {
	mayBeAlone := []status.Cause{status.CauseStarting, status.CauseLock, status.CauseFrozen, status.CauseFailed}
	return s.Role == status.RoleStandby && !s.LeaseHeld && !slices.Contains(mayBeAlone, s.Cause)
}

// checkpointOf reads the checkpoint that a running relay uses, if it is a file or one of the configurations has it.
// It never logs in to MySQL, and uses what the standby has read instead. Otherwise a few runs of status with an
// outdated password would lock the account.
func checkpointOf(ctx context.Context, each []*config.Config, s *status.Status) (*checkpoint.Checkpoint, error) {
	if filepath.IsAbs(s.Checkpoint.Location) {
		return filestore.Read(s.Checkpoint.Location, s.Name)
	}
	if s.Checkpoint.LastSavedBy != "" {
		return &checkpoint.Checkpoint{Instance: s.Checkpoint.LastSavedBy, Time: s.Checkpoint.LastSavedAt}, nil
	}
	for _, one := range each {
		inMySQL := one.Checkpoint.Store == config.StoreMySQL
		if one.Name == s.Name && !inMySQL && setup.AbsoluteLocation(one) == s.Checkpoint.Location {
			return setup.ReadCheckpoint(ctx, one)
		}
	}
	return nil, checkpoint.ErrNotFound
}
