// Package poll implements poll mode: it reads pending outbox rows with SELECT, and marks or deletes them once
// Kafka has acknowledged them. It also measures and checks the backlog of pending rows, in both modes.
//
// Polling has two hazards. Rows commit out of order, so a poller that continues after the last ID would skip rows. And
// a row can change while its record is on the way to Kafka, so a mark could hit a version that was never published.
// Each row therefore goes through this cycle, which DESIGN.md explains with an example:
//
//  1. A scan lists the unpublished rows of a table, always from the first one, and queues those that may be published.
//  2. A claim locks, reads and leases the head of the queue in one short transaction, and notes each row's checksum.
//  3. The caller of Poller.Next publishes the rows, and calls Settle for each row that Kafka has acknowledged.
//  4. The writer marks each row that still has its checksum. A row that has changed is published again, followed by
//     the later rows of its record key.
package poll
