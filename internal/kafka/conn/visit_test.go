package conn

import (
	"testing"

	"github.com/IBM/sarama"
)

func TestVisitBrokersReachesABrokerThatIsOnlyAdvertised(t *testing.T) {
	metadataAPI := []sarama.ApiVersionsResponseKey{{ApiKey: 3, MaxVersion: 7}}
	seed, other := sarama.NewMockBroker(t, 1), sarama.NewMockBroker(t, 2)
	for _, broker := range []*sarama.MockBroker{seed, other} {
		defer broker.Close()
		broker.SetHandlerByMap(map[string]sarama.MockResponse{
			"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys(metadataAPI),
			"MetadataRequest":    sarama.NewMockMetadataResponse(t).SetBroker(seed.Addr(), 1).SetBroker(other.Addr(), 2),
		})
	}

	results := VisitBrokers(t.Context(), Options{ClientID: "test", Bootstrap: []string{seed.Addr()}}, "orders")
	if len(results) != 2 || results[seed.Addr()] != nil || results[other.Addr()] != nil {
		t.Errorf("the results are %v", results)
	}
}
