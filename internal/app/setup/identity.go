package setup

import (
	"fmt"
	"hash/crc32"
	"uuid"

	"outbox-relay/config"
)

// ForStdout returns the configuration that locates the checkpoint, the leader lease and the replica identity of a
// stdout run. All three differ from the Kafka run's, so printing a row never keeps it from Kafka.
func ForStdout(cfg *config.Config) *config.Config {
	// The name must fit into a MySQL lock name. No configured name contains a plus sign.
	const longest = 41
	own := *cfg
	if len(own.Name) > longest {
		own.Name = fmt.Sprintf("%s%08x", own.Name[:longest-8], crc32.ChecksumIEEE([]byte(own.Name)))
	}
	own.Name += "+stdout"
	own.Source.ServerID = 0
	own.Checkpoint.Path += ".stdout"
	own.Checkpoint.Topic += ".stdout"
	return &own
}

// ForDryRun returns the configuration with a replica identity that no other run has. MySQL ends an older binlog dump
// when a new one has the same identity.
func ForDryRun(cfg *config.Config) *config.Config {
	own := *cfg
	own.Name += "+dry-run-" + uuid.New().String()
	own.Source.ServerID = 0
	return &own
}
