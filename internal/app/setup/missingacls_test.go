package setup

import (
	"net/http/httptest"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/admin"
)

func TestABrokerThatIsGoneIsNoProofOfATopicsACLs(t *testing.T) {
	t.Parallel()
	gone := httptest.NewServer(nil)
	gone.Close()

	var cfg config.Config
	cfg.Kafka.Brokers = []string{gone.Listener.Addr().String()}
	if commands, err := TopicACLs(t.Context(), &cfg, []string{"orders"}, nil, admin.Read); err == nil {
		t.Errorf("got %q and no error", commands)
	}
}

func TestATopicGetsNoACLThatAPlannedPrefixCovers(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "shop.order", "other"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	for _, topic := range []string{"shop.order", "other"} {
		cluster.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Metadata}, Topic: topic, Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
	}

	cfg := config.Default()
	cfg.Kafka.Brokers = cluster.ListenAddrs()
	cfg.Tables = []config.Table{
		{Table: config.TableName{Schema: "shop", Table: "outbox"}, Preset: "outbox", Topic: "shop.{aggregate_type}"},
	}
	cfg.Audit.Enabled = false // with the audit, the command for Write would also grant Read
	commands := KafkaCommands(cfg)
	write, read := commands.AllowRule("shop.order", admin.Write), commands.AllowRule("shop.order", admin.Read)

	for name, c := range map[string]struct {
		topic   string
		planned []string
		want    int
	}{
		"the prefix covers it":   {"shop.order", []string{write, read}, 0},
		"the prefix has no Read": {"shop.order", []string{write}, 1},
		"nothing is planned":     {"shop.order", nil, 1},
		"outside the prefix":     {"other", []string{write, read}, 1},
	} {
		got, err := TopicACLs(t.Context(), cfg, []string{c.topic}, c.planned, admin.Write, admin.Read)
		if err != nil || len(got) != c.want {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
