package start_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestACheckpointLeftOnAServerIsNotAFirstStart(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(t.TempDir(), "relay.yaml")
	must(os.WriteFile(file, []byte("source: {user: root, start: latest}\ntables: [{table: app.o}]"), 0o600))
	for _, store := range []string{config.StoreMySQL, config.StoreKafka} {
		db := m.NewDatabase(t)
		cfg, err := config.Load(config.Options{File: file, Sets: []string{
			"name=left-in-" + store, "source.address=" + m.Addr(), "kafka.brokers=" + k.Addrs()[0],
			"checkpoint.table=" + db + ".cp", "checkpoint.topic=" + db,
		}})
		must(err)
		must(start.CheckOtherStores(t.Context(), cfg, setup.RunOptions{}, time.Minute))
		old := *cfg
		old.Checkpoint.Store = store
		editor, err := edit.Open(t.Context(), &old, true)
		must(err)
		_, _ = editor.Load(t.Context()) // there is none yet
		must(editor.Save(t.Context(), (&edit.Move{Config: &old, To: new(gtid.Set)}).Checkpoint()))
		must(editor.Close())
		// Kafka makes a transaction visible shortly after it confirms the commit.
		sandbox.Within(time.Minute, func() bool { _, err = setup.ReadCheckpoint(t.Context(), &old); return err == nil })
		must(err)
		got := status.Sentence(start.CheckOtherStores(t.Context(), cfg, setup.RunOptions{}, time.Minute))
		if !strings.Contains(got, "has a checkpoint in "+setup.StoreLocation(&old)) {
			t.Errorf("store %s: got %q", store, got)
		}
	}
}
