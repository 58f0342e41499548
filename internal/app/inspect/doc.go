// Package inspect opens a source's past beside the relay: its rows, their records, its earlier rules and the renames
// of its tables.
package inspect
