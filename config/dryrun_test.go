package config_test

import (
	"strings"
	"testing"

	"outbox-relay/config"
)

func TestOnlyARunWithoutKafkaPollsWithTheCleanupOfBinlogMode(t *testing.T) {
	t.Parallel()
	const (
		base    = "source.address=db source.user=u source.mode=poll kafka.brokers=k:9092 tables.0.table=a.o "
		delayed = "tables.0.after_publish.action=delete tables.0.after_publish.retention=24h "
	)
	for _, sets := range []string{delayed, delayed + "tables.1.table=b.o", "tables.0.after_publish.action=none"} {
		for _, dry := range []bool{false, true} {
			_, err := config.Load(config.Options{Search: []string{}, Sets: strings.Fields(base + sets), WithoutKafka: dry})
			if (err == nil) != dry {
				t.Errorf("%s, without Kafka %t: got %v", sets, dry, err)
			}
		}
	}
}
