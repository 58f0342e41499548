package afterpublish

import (
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestWriterRestsWhileTheServerIsBusy(t *testing.T) {
	t.Parallel()
	// Its own server, because Threads_running is global.
	x := newOutbox(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{}), "id INT PRIMARY KEY",
		outbox.Policy{Action: outbox.Delete})
	w := newWriter(x.o)
	defer w.close()
	if err := w.connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	const work = 20 * time.Millisecond
	restUntil := func(busy bool) time.Duration {
		for deadline := time.Now().Add(3 * time.Minute); time.Now().Before(deadline); time.Sleep(work) {
			now := time.Now()
			if err := w.pauseIfBusy(t.Context(), now.Add(-work)); err != nil {
				t.Fatal(err)
			}
			if w.load.busy == busy {
				return time.Since(now)
			}
		}
		t.Fatalf("busy never became %t", busy)
		return 0
	}

	restUntil(false)
	must(w.query(t.Context(), "DO GET_LOCK('gate', 0)"))
	x.db.SetMaxOpenConns(busyThreads)
	var waiters sync.WaitGroup
	t.Cleanup(waiters.Wait)
	for range busyThreads {
		waiters.Go(func() {
			if _, err := x.db.Exec("DO GET_LOCK('gate', 600), RELEASE_LOCK('gate')"); err != nil {
				t.Error(err)
			}
		})
	}
	if rested := restUntil(true); rested < busyPauseFactor*work {
		t.Errorf("rested %v after %v of work", rested, work)
	}
	must(w.query(t.Context(), "DO RELEASE_LOCK('gate')"))
	restUntil(false)
}
