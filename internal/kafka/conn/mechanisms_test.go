package conn_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

func TestAWrongMechanismIsReportedWithThoseThatTheBrokerOffers(t *testing.T) {
	t.Parallel()
	broker := sarama.NewMockBroker(t, 1)
	defer broker.Close()
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).
			SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 17, MaxVersion: 1}, {ApiKey: 36, MaxVersion: 1}}),
		"SaslHandshakeRequest": sarama.NewMockSaslHandshakeResponse(t).SetError(sarama.ErrUnsupportedSASLMechanism).
			SetEnabledMechanisms([]string{"SCRAM-SHA-512", "OAUTHBEARER"}),
	})
	o := &conn.Options{ClientID: "test", Version: sarama.V2_0_0_0, SASL: conn.SASL{
		Mechanism: "plain", User: "relay", Secret: func(context.Context) (string, error) { return "secret", nil },
	}}

	_, err := conn.Dial(t.Context(), o, broker.Addr(), time.Minute, nil)
	if err == nil || !strings.HasSuffix(err.Error(), "offers: scram-sha-512, oauthbearer") {
		t.Errorf("got %v", err)
	}
}
