// Package debezium converts an outbox row as Debezium's MySQL connector and Outbox Event Router do. The topic, key,
// value, headers, timestamp and partition match release 3.6.1 with Kafka Connect's converters, byte for byte.
//
// [New] validates the options, which are the Event Router's under this project's names. [Preset.Bind] resolves their
// columns against one version of a table. Each method of [Bound] returns one part of a record.
//
// The package differs on purpose where Debezium loses data, halts permanently or depends on earlier rows;
// golden_test.go lists these cases with the reasons. It is pure, and knows nothing of rules, records or the poison
// policy.
package debezium
