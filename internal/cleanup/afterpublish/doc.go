// Package afterpublish carries out the setting tables[].after_publish. It marks, deletes or archives outbox rows after
// they have been published to Kafka, and must never treat an unpublished row as published.
//
// A Marker finds the published rows by reading the binlog a second time, up to the stored checkpoint. A
// RetentionCleaner deletes marked rows when their retention is over. FailedRows and RowQueue handle the rows that a
// redrive or a repair has published or verified. All of them build their SQL with a Table, and ask the gate
// (cleanup.Decide) before each DELETE. DESIGN.md has a worked example, and explains why these steps are safe.
package afterpublish
