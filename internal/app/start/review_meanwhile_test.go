//tier:long

package start

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestARecordThatIsPublishedDuringTheReviewIsNotUndone(t *testing.T) {
	t.Parallel()
	const writer = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	ctx, m := t.Context(), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "events"))
	sandbox.Require(t, err)
	t.Cleanup(kafka.Close)

	producer, err := kgo.NewClient(kgo.SeedBrokers(kafka.ListenAddrs()...))
	sandbox.Require(t, err)
	t.Cleanup(producer.Close)
	headers := []kgo.RecordHeader{{Key: router.PositionHeader, Value: []byte(writer + ":2#0")}}
	sandbox.Require(t, producer.ProduceSync(ctx, &kgo.Record{Topic: "events", Headers: headers}).FirstErr())

	file := filepath.Join(t.TempDir(), "relay.yaml")
	sandbox.Require(t, os.WriteFile(file, []byte("source: {user: root}\ntables: [{table: app.o, topic: events}]"), 0o600))
	cfg, err := config.Load(config.Options{File: file, Sets: []string{
		"source.address=" + m.Addr(), "kafka.brokers=" + kafka.ListenAddrs()[0],
	}})
	sandbox.Require(t, err)
	stored := &checkpoint.Checkpoint{SourceUUID: writer}
	stored.GTIDSet, err = gtid.ParseSet(writer + ":1")
	sandbox.Require(t, err)

	if p := (Reviewer{Config: cfg}).Review(ctx, stored, false); p == nil || !strings.Contains(p.What, writer+":2") {
		t.Fatalf("the server lacks the transaction, but the problem is %+v", p)
	}

	kafka.ControlKey(kmsg.ListOffsets.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		kafka.DropControl()
		if err := m.Exec(ctx, "SET gtid_next = '"+writer+":2'", "BEGIN", "COMMIT", "SET gtid_next = AUTOMATIC"); err != nil {
			t.Error(err)
		}
		return nil, nil, false
	})
	if p := (Reviewer{Config: cfg}).Review(ctx, stored, false); p != nil {
		t.Errorf("the server got the transaction before Kafka was read, but %s", p.What)
	}
}
