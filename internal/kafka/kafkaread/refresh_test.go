package kafkaread_test

import (
	"context"
	"testing"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestAClusterIsNotKeptAfterItsPasswordChanges(t *testing.T) {
	t.Parallel()
	password := "old"
	kafka := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		"LOGIN": {Mechanisms: []string{"PLAIN"}, Users: map[string]string{"relay": password}},
	}})
	secret := func(context.Context) (string, error) { return password, nil }
	o := conn.Options{ClientID: "test", SASL: conn.SASL{Mechanism: "plain", User: "relay", Secret: secret}}
	cluster, err := kafkaread.Connect(t.Context(), kafka.ListenerAddrs("LOGIN"), o)
	sandbox.Require(t, err)
	defer cluster.Close()
	sandbox.Require(t, cluster.Refresh(t.Context()))
	password = "new"
	if cluster.Refresh(t.Context()) == nil {
		t.Error("it would go on logging in with the old password")
	}
}
