package app

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/cleanup/afterpublish"
)

func TestARunThatPrintsTakesThePositionButNotThePauseOrTheCleanup(t *testing.T) {
	t.Parallel()
	position, err := gtid.ParseSet("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5")
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := checkpoint.Marshal(&checkpoint.Checkpoint{
		Name: "orders", GTIDSet: position, Paused: time.Now(), Marking: json.RawMessage(`{"delayed":true}`),
	})
	if err != nil {
		t.Fatal(err)
	}
	cfg := &config.Config{Name: "orders"}
	cfg.Checkpoint.Store, cfg.Checkpoint.Path = config.StoreFile, filepath.Join(t.TempDir(), "checkpoint")
	if err := os.WriteFile(cfg.Checkpoint.Path, encoded, 0o600); err != nil {
		t.Fatal(err)
	}

	store := &seededStore{Store: &memoryStore{name: "orders+dry-run"}, name: "orders+dry-run", seed: cfg}
	got, err := store.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got.GTIDSet.String() != position.String() {
		t.Errorf("the position is %s, want %s", got.GTIDSet, position)
	}
	if !got.Paused.IsZero() {
		t.Error("the run is paused")
	}
	if afterpublish.HasDelayedDeletes(got.Marking) {
		t.Error("the run has delayed deletes, so it would warn that after_publish was removed")
	}
}
