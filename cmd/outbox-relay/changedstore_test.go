package main

import (
	"os"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

const beforeMove = "stop all instances and run: "

func TestAChangedStoreRepeatsNoRow(t *testing.T) {
	t.Parallel()
	const start, noStart, inFile = "--set=source.start=snapshot", "--set=source.start=", "--set=checkpoint.store=file"
	s := newPrintSite(t, "mysql")
	s.insert("before")
	s.exits(0, "run", "--until-caught-up", start)
	s.insert("meanwhile")

	checked := unwrapped(s.exits(1, "check", s.store, start))
	holds(t, checked, []string{"outbox-relay checkpoint move --from checkpoint.store=file"})
	wantCount(t, checked, "was lost or reset", 0)
	holds(t, s.exits(78, "run", s.store, noStart), []string{beforeMove})
	s.pasteAfter(s.exits(78, "run", "--until-caught-up", s.store, start), beforeMove)
	s.catchUp(start)

	// On the way back, the printed command must remove the old copy, and leave the new one.
	sandbox.Require(t, os.Remove(s.checkpoint()))
	sandbox.Require(t, os.Remove(s.checkpoint()+".backup"))
	holds(t, s.exits(78, "run", noStart), []string{"checkpoint move --from checkpoint.store=mysql"})
	s.pasteAfter(s.exits(0, "checkpoint", "move", inFile, "--from=checkpoint.store=mysql"), "goes back to it:\n")
	s.exits(1, "checkpoint", "show", s.store)
	s.exits(0, "run", "--until-caught-up", start)
	s.wantPublished("before", "meanwhile")
}
