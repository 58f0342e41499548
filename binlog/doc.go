// Package binlog reads committed transactions of watched tables from a MySQL server's binlog, as a replica does.
//
// A Reader holds the replication connection, assembles transactions, tracks the GTID position and reconnects after
// transient errors. It returns rows only once their transaction has committed, so never those of a rollback or of a
// prepared XA branch. Rows of unwatched tables are skipped without being decoded.
//
// Start with [FirstPosition], [New], [Reader.Next] and [Transaction.NextRow].
//
// It does not convert columns to text (binlog/value), choose topics (router) or store positions (checkpoint). When it
// cannot know a transaction's rows, it returns a *SourceError that names the transaction.
package binlog
