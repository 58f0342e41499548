// Package relay moves rows from a MySQL binlog to Kafka. It reads transactions, routes their rows to records, publishes
// them, and stores a position once everything before it is acknowledged.
//
// A Relay alternates between standby and active. While active it runs a session: the pump reads, routes and enqueues,
// the sink publishes, one goroutine saves the checkpoint and one watches the leader lease. The sink's in-flight buffer
// provides back-pressure: when it is full, the pump stops reading.
//
// Decoding, Kafka's protocol and storage are in the packages binlog, router, publisher and checkpoint.
//
// To read the code, start with what a relay is given (options.go, source.go, target.go and watcher.go), the main loop
// in input_binlog.go, and the changes of role in relay_lifecycle.go.
package relay
