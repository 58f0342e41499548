// Package cases tests the failure cases that README.md lists. Each has the SQL or steps that cause it, and the result
// that the relay must produce. Each was a bug in some binlog reader, or is an oddity of the servers.
//
// The cases run on real servers through binlog.Reader and router.Route; those about the whole daemon run its binary.
// To run one:
//
//	TEST_SERVERS=1 go test ./internal/testkit/cases -run 'Case/V7'
package cases
