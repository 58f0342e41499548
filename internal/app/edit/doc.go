// Package edit changes the checkpoint of a stopped relay: it sets, rewinds, moves and removes it.
package edit
