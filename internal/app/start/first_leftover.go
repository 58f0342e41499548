package start

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

const (
	// OtherStoresTimeout bounds the search of stores that are not configured. A first start must not depend on them.
	OtherStoresTimeout = 2 * time.Second
	// recentSave is the age up to which a checkpoint in another store counts as the one in use.
	recentSave = 24 * time.Hour
)

// Leftover is a checkpoint that lies where earlier settings would have put it, while the configured store has none.
//
// The relay never adopts one: a move leaves its old copy behind, and each host may have a file of its own. A recent one
// means that the store has just been changed, so the start is refused. An old one more likely means that the real
// checkpoint was lost. The relay may then recover alone, but only by a start that repeats rows instead of skipping any.
type Leftover struct {
	Refuses bool
	What    string
	// Steps say how to continue from it, and then how to give it up.
	Steps problem.Steps
}

// CheckOtherStores returns an error if a Leftover refuses the first start.
func CheckOtherStores(ctx context.Context, cfg *config.Config, f setup.RunOptions, timeout time.Duration) error {
	if left := FindLeftover(ctx, cfg, f, timeout); left != nil && left.Refuses {
		return left.refusal(cfg)
	}
	return nil
}

func (l *Leftover) refusal(cfg *config.Config) error {
	err := &checkpoint.Error{
		Op: "loading checkpoint", Path: setup.AbsoluteLocation(cfg), Err: setup.ConfigError("there is none, but " + l.What),
	}
	return err.Advise(l.Steps...)
}

// FindLeftover searches the other stores for a relay in binlog mode that has no checkpoint. It may return nil.
func FindLeftover(ctx context.Context, cfg *config.Config, f setup.RunOptions, timeout time.Duration) *Leftover {
	onlyPrintsAgain := f.Sink == setup.SinkStdout && !Skips(cfg)
	if f.DryRun || onlyPrintsAgain {
		return nil
	}
	store, c := NewestElsewhere(ctx, cfg, f, timeout)
	if c == nil {
		return nil
	}

	age := max(time.Since(c.Time), 0)
	refuses := true
	afresh := "or, to start over, remove that checkpoint with"
	var effect string
	switch {
	case cfg.Source.Start == "":
		effect = "source.start is not set"
		afresh = "or, to start over, set source.start and remove that checkpoint with"
	case Skips(cfg):
		effect = "source.start: " + cfg.Source.Start + " would skip the rows written since"
		afresh = "or, to start over without those rows, remove that checkpoint with"
	default:
		effect = "starting without it can publish duplicates or miss rows"
		refuses = age < recentSave
	}

	return &Leftover{
		Refuses: refuses,
		What: fmt.Sprintf("this relay has a checkpoint in %s, saved %s ago, and %s",
			setup.AbsoluteLocation(store), quote.Span(age), effect),
		Steps: problem.Steps{moveStep(store, cfg, f), problem.Run(problem.GiveUp, afresh, RemoveCommand(store, cfg))},
	}
}

// FindNewer returns a checkpoint of another store that was saved after own, as when own is a move's old copy, or nil.
func FindNewer(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, own *checkpoint.Checkpoint, timeout time.Duration,
) *problem.Problem {
	store, c := NewestElsewhere(ctx, cfg, f, timeout)
	if c == nil || store.Checkpoint.Store == cfg.Checkpoint.Store || !c.Time.After(own.Time) {
		return nil
	}
	return &problem.Problem{
		What: "this relay has a newer checkpoint in " + setup.AbsoluteLocation(store) +
			", so starting from the configured store would publish duplicates",
		Steps: problem.Steps{moveStep(store, cfg, f)},
	}
}

// NewestElsewhere returns the newest checkpoint of the other stores and the configuration that leads to it, or nil.
func NewestElsewhere(
	ctx context.Context, cfg *config.Config, f setup.RunOptions, timeout time.Duration,
) (store *config.Config, newest *checkpoint.Checkpoint) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stores := otherStores(cfg, f)
	found := make([]*checkpoint.Checkpoint, len(stores))
	var wg sync.WaitGroup
	for i, store := range stores {
		wg.Go(func() { found[i], _ = setup.ReadCheckpoint(ctx, store) }) // an error proves nothing
	}
	wg.Wait()
	for i, c := range found {
		if c != nil && (newest == nil || c.Time.After(newest.Time)) {
			store, newest = stores[i], c
		}
	}
	return store, newest
}

// otherStores returns cfg with each other store, and as if run from the directory of the configuration file.
func otherStores(cfg *config.Config, f setup.RunOptions) (others []*config.Config) {
	add := func(store, path string) {
		other := *cfg
		other.Checkpoint.Store, other.Checkpoint.Path = store, path
		if setup.AbsoluteLocation(&other) != setup.AbsoluteLocation(cfg) {
			others = append(others, &other)
		}
	}
	path := cfg.Checkpoint.Path
	add(config.StoreFile, path)
	if !filepath.IsAbs(path) {
		add(config.StoreFile, filepath.Join(filepath.Dir(cfg.File), path))
	}
	if f.Sink != setup.SinkStdout { // printing needs no further connections
		add(config.StoreMySQL, path)
		add(config.StoreKafka, path)
	}
	return others
}

// RemoveCommand returns the command that removes the checkpoint of from, if it is run with the configuration to.
// It returns "" unless that is a file, or a change of checkpoint.store alone leads to it.
func RemoveCommand(from, to *config.Config) string {
	location := setup.AbsoluteLocation(from)
	if from.Checkpoint.Store == config.StoreFile {
		return "rm -f " + quote.Shell(location) + " " + quote.Shell(location+".backup")
	}

	reached := *to
	reached.Checkpoint.Store = from.Checkpoint.Store
	if setup.AbsoluteLocation(&reached) != location {
		return ""
	}
	command := "outbox-relay checkpoint reset --set checkpoint.store=" + from.Checkpoint.Store
	if to.Kafka.Delivery == config.DeliveryExactlyOnce {
		command += " --set kafka.delivery=at-least-once"
	}
	return command
}

// moveStep says how to continue from the checkpoint of from.
func moveStep(from, to *config.Config, f setup.RunOptions) problem.Step {
	if from.Checkpoint.Store == to.Checkpoint.Store {
		directory := setup.Absolute(filepath.Dir(to.File))
		return problem.Do("to continue from that checkpoint, make checkpoint.path absolute, or run the relay in " +
			directory)
	}

	command := "outbox-relay checkpoint move --from checkpoint.store=" + from.Checkpoint.Store
	if from.Checkpoint.Store == config.StoreFile {
		path := setup.AbsoluteLocation(from)
		if f.Source != "" { // otherwise the source would add its name a second time
			path = strings.ReplaceAll(path, from.Name, "{name}")
		}
		command += " --from " + quote.Shell("checkpoint.path="+path)
	}
	if to.Kafka.Delivery == config.DeliveryExactlyOnce {
		command += " --from kafka.delivery=at-least-once"
	}
	return problem.Run(problem.Fix, "to continue from that checkpoint, stop all instances and run", command)
}
