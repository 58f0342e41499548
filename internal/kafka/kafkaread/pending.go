package kafkaread

// Pending reports whether a producer has written the key in a transaction whose marker has not been scanned.
func (l *Latest) Pending(producerID int64) bool { return l.open[producerID].records > 0 }
