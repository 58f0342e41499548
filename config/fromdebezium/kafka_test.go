package fromdebezium_test

import (
	"strings"
	"testing"

	"outbox-relay/config/fromdebezium"
)

func TestConsumersNeedNoNewCodecAfterTheMigration(t *testing.T) {
	t.Parallel()
	const ofConnector, ofWorker = "producer.override.compression.type=", "producer.compression.type="
	for name, c := range map[string]struct{ connector, worker, want string }{
		"no codec":             {want: "none"},
		"an empty codec":       {connector: ofConnector, want: "none"},
		"the connector's":      {connector: ofConnector + "lz4", want: "lz4"},
		"the worker's":         {worker: ofWorker + "snappy", want: "snappy"},
		"the connector's wins": {connector: ofConnector + "gzip", worker: ofWorker + "snappy", want: "gzip"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			worker := "bootstrap.servers=k:9092\n" + c.worker
			result, err := fromdebezium.Input{Connector: []byte(least(c.connector)), Worker: []byte(worker)}.Translate()
			if err != nil {
				t.Fatal(err)
			}

			yaml := string(result.YAML)
			cfg, err := load(t, yaml)
			if err != nil || cfg.Kafka.Compression != c.want || strings.Contains(yaml, "compression") == (c.want == "none") {
				t.Errorf("want compression %s and no line for the default: %v\n%s", c.want, err, yaml)
			}
		})
	}
}
