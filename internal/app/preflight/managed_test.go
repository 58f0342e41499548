package preflight_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

// A fake plays the connection limit of Amazon MSK and the size limit of Redpanda.
func TestManagedLimitsAreNoMistakes(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(), kfake.Superuser("PLAIN", "u", "p"))
	sandbox.Require(t, err)
	t.Cleanup(cluster.Close)
	sandbox.Require(t, cluster.CreateTopic("t", 1, map[string]string{"max.message.bytes": "1048576"}))
	var logins atomic.Int64
	cluster.ControlKey(kmsg.SASLAuthenticate.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if logins.Add(1)%2 == 0 {
			return nil, nil, false
		}
		cluster.KeepControl()
		resp := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		resp.ErrorCode, resp.ErrorMessage = kerr.SaslAuthenticationFailed.Code, new("[1]: Too many connects")
		return resp, nil, true
	})
	o := options(t)
	o.Kafka = publisher.Options{Brokers: cluster.ListenAddrs(), SASL: conn.SASL{
		Mechanism: "plain", User: "u", Secret: func(context.Context) (string, error) { return "p", nil },
	}}
	r := run(t, o)
	expect(t, r, "kafka", "brokers", preflight.OK)
	expect(t, r, "kafka", "topic t", preflight.Warning, "records up to 1.0 MiB", "on brokers with local disks")
	for _, item := range r.Items {
		if strings.Contains(item.Remedy, "raise max.message.bytes") {
			t.Errorf("1 MiB is called too small: %s", item.Detail)
		}
	}
}

func TestCheckDoesNotVouchForTheRetentionOnDigitalOcean(t *testing.T) {
	t.Parallel()
	m, o := sandbox.SharedMySQL(t), options(t)
	o.Addresses = []string{"shop.db.ondigitalocean.com:25060"}
	o.Login.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) { // so the name is not looked up
		return new(net.Dialer).DialContext(ctx, network, m.Addr())
	}
	expect(t, run(t, o), "source", "binlog retention", preflight.Warning, "DigitalOcean", "binlog_retention_period")
}

// Amazon MSK logs a denial for each operation that the user lacks, whenever it is asked for them.
func TestAStandbysHeartbeatAsksForNoPermissions(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	sandbox.Require(t, err)
	t.Cleanup(cluster.Close)
	cluster.ControlKey(kmsg.Metadata.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if r.(*kmsg.MetadataRequest).IncludeTopicAuthorizedOperations {
			t.Error("the watch asks for authorized operations")
		}
		return nil, nil, false
	})
	o := conn.Options{ClientID: "test", Bootstrap: cluster.ListenAddrs()}
	watch := conn.StartWatch(t.Context(), o, []string{"t"}, time.Minute)
	for _, first := range []bool{true, false} {
		failed, err := watch.Poll(t.Context())
		if changed := !watch.Unchanged(); changed != first || len(failed) > 0 || err != nil {
			t.Errorf("the watch sees a change: %t, %v, %v", changed, failed, err)
		}
	}
}
