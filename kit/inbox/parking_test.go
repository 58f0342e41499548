package inbox_test

import (
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
)

// The first event of each key fails, and the others are parked behind it. A search through the dead letters for each
// event would read about a hundred rows for each event here.
func TestParkingAndRedriveReadAFewRowsForEachEvent(t *testing.T) {
	t.Parallel()
	if sandbox.Flavor(os.Getenv(kittest.FlavorVariable)) == sandbox.MySQL57 {
		t.Skip("the optimizer of MySQL 5.7 often scans an index instead of seeking to the id")
	}
	const events, rowsPerEvent = 300, 10
	for _, keys := range []int{1, 3, events / 2} {
		t.Run(fmt.Sprint(keys, " keys"), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			f.fail = func(*inbox.Message) error { return inbox.Permanent(io.EOF) }
			var records []*sarama.ProducerMessage
			for n := range events {
				event := kittest.Event(fmt.Sprint(n))
				event.Key = sarama.StringEncoder(fmt.Sprint("key-", n%keys))
				records = append(records, event)
			}
			kittest.Produce(t, f.Topics[0], records...)
			isLinear := func(what string, work func()) {
				read := kittest.RowsRead(t, f.DB, work)
				t.Logf("%s read %d rows for %d events", what, read, events)
				if read > events*rowsPerEvent {
					t.Errorf("want at most %d rows for each event", rowsPerEvent)
				}
			}

			isLinear("parking", func() {
				defer f.start()()
				f.awaitLag(0)
			})
			kittest.Equal(t, f.count(inbox.Parked), events-keys)
			isLinear("a redrive that fails", func() { f.redrive(inbox.RedriveResult{Failed: events}) })

			f.fail = func(*inbox.Message) error { return nil }
			isLinear("a redrive that succeeds", func() { f.redrive(inbox.RedriveResult{Resolved: events}) })
		})
	}
}

func TestKeysWithTheSameChecksumAreParkedSeparately(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	kittest.Equal(t, kittest.Query(t, f.DB, "SELECT CRC32('plumless') = CRC32('buckeroo')"), "1")
	f.failOn("plumless", 1, inbox.Permanent(io.EOF))
	kittest.Produce(t, f.Topics[0], kittest.Event("plumless"), kittest.Event("buckeroo"))
	f.start()
	f.awaitLag(0)
	kittest.Equal(t, kittest.Effects(t, f.DB), "buckeroo")
}
