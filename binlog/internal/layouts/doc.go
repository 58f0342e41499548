// Package layouts remembers which columns each table had at each position, and encodes that for the checkpoint. It
// does no I/O.
package layouts
