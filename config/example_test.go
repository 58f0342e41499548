package config_test

import (
	"fmt"

	"outbox-relay/config"
)

// The environment overrides the file, and a flag overrides both. Keys that none of them sets have their defaults.
func Example() {
	c, err := config.Load(config.Options{
		File: "testdata/orders.yaml",
		Env:  []string{"OUTBOX_RELAY__NAME=orders-eu", "OUTBOX_RELAY__KAFKA__BROKERS=k2:9092"},
		Sets: []string{"kafka.brokers=k3:9092"},
	})
	if err != nil {
		panic(err) // it lists every mistake, each with its key
	}

	fmt.Println(c.Tables[0].Table, c.Name, c.Kafka.Brokers, c.Checkpoint.Store)
	// Output: shop.outbox_events orders-eu [k3:9092] file
}
