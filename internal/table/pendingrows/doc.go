// Package pendingrows reads pending outbox rows with SELECT and marks them once they are published.
//
// A row passes three steps:
//
//  1. A scan lists the IDs of a table's unpublished rows, from the first one and in one read view. There is no cursor,
//     because IDs commit out of order. A row that is delayed, locked or leased elsewhere blocks its record key, and
//     the scan leaves out the later rows of that key. The rest is the table's queue.
//  2. A claim locks, reads and leases the head of the queue in one short transaction. If a row cannot be had, the
//     queue ends before it, and the next scan treats that row as blocked.
//  3. The writer marks acknowledged rows on a second connection, in the order of their acknowledgements. It also renews
//     the leases of rows in flight.
//
// Every statement that locks finds its rows by primary key under READ COMMITTED, so there are no gap locks and no waits
// for the application's open inserts. No statement or transaction is open while the caller waits for Kafka.
//
// A row is marked on the server where it was claimed, and only if it still has the checksum that it had then. So a mark
// cannot hit a version that Kafka never got, or a newer row that reuses an ID. A row that fails this test is polled
// again, followed by the later rows of its key.
package pendingrows
