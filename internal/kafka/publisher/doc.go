// Package publisher publishes records to Kafka, at least once and in order. A partition's records reach its log in the
// order in which they were published, whatever fails. A batch is sent only after all in-sync replicas have acknowledged
// the partition's previous batch.
//
// The package builds its own batches and sends them in idempotent produce requests, with up to two connections per
// broker. A batch with an unknown outcome is resent unchanged, so that the broker recognizes the resend and appends no
// duplicate. Duplicates remain possible if the broker then rejects the batch, or if the topic is re-created.
// Options.Window bounds the memory of unacknowledged records.
//
// The caller decides what happens to a record that Kafka can never accept. By default its partition halts there, and
// the record is reported as a [poison.Poison].
//
// [Publisher] implements [sink.Sink]. [Transactional] adds exactly-once delivery, by committing each checkpoint with
// the records before it. The package knows nothing of source transactions or tables. DESIGN.md has the file map and
// the handling of errors.
package publisher
