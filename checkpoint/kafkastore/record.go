package kafkastore

// Key returns the key of a relay's checkpoint record.
func Key(name string) []byte { return []byte(name) }
