// Package preflight checks everything that a relay needs before it runs: the source and its binlog, the outbox tables
// against the rules, the brokers and topics, the checkpoint and the spool.
//
// Each precondition becomes an [Item] with a state, a reason and a remedy. One failure does not hide the others. The
// package changes nothing permanently on any server or on disk, and never shows a secret or a row. Its server and
// position checks are the ones that a running relay makes.
package preflight
