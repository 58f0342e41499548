package kafkastore

import "outbox-relay/checkpoint"

// Key returns the key of a relay's checkpoint record.
func Key(name string) []byte { return []byte(name) }

// Value returns the value of the record that stores c. Its error is a *checkpoint.Error with ErrInvalid. The caller
// owns the bytes.
func Value(c *checkpoint.Checkpoint) ([]byte, error) { return checkpoint.Marshal(c) }
