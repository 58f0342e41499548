// Package router turns one row of an outbox table into one record: topic, key, value, headers, timestamp and partition.
//
// [New] compiles the rules and reports all their errors at once. [Router.Bind] resolves their column names against one
// version of a table, as the binlog describes it. [Router.Route] renders a row, and allocates nothing once its buffers
// have grown.
//
// The router never guesses. A row that cannot be rendered as its rule asks is a [Poison]. A column missing from the row
// image, a NULL and an empty string are three different things.
//
// The package is pure: it has no goroutine, clock, network, logger or metric. It does not publish, does not apply the
// poison policy, and does not know which topics exist. DESIGN.md has a worked example and a map of the files.
package router
