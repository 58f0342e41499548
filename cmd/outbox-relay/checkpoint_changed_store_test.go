package main

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

const beforeMove = "stop all instances and run: "

// pasteMove runs the first of a refusal's two commands.
func (s *site) pasteMove(refusal string) {
	s.t.Helper()
	first, _, _ := strings.Cut(refusal, "; or, to start over")
	s.pasteAfter(first, beforeMove)
}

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
	s.pasteMove(s.exits(78, "run", "--until-caught-up", s.store, start))
	s.catchUp(start)
	holds(t, unwrapped(s.exits(0, "check", start)), []string{"checkpoint move --from checkpoint.store=mysql"})

	// On the way back, the printed command must remove the old copy, and leave the new one.
	sandbox.Require(t, os.Remove(s.checkpoint()))
	sandbox.Require(t, os.Remove(s.checkpoint()+".backup"))
	holds(t, s.exits(78, "run", noStart), []string{"checkpoint move --from checkpoint.store=mysql"})
	s.pasteAfter(s.exits(0, "checkpoint", "move", inFile, "--from=checkpoint.store=mysql"), "can resume from it:\n")
	s.exits(1, "checkpoint", "show", s.store)
	s.exits(0, "run", "--until-caught-up", start)
	s.wantPublished("before", "meanwhile")
}

//tier:long
func TestAStandbyWithANewStorePrintsTheMove(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "mysql")
	start := "--set=source.start=" + time.Now().UTC().Format(time.RFC3339)
	s.awaitReadyz(s.start("run"), http.StatusOK, "active")

	beside := &site{t: t, dir: s.dir, http: sandbox.ReserveAddr(t)}
	unfit := beside.start("run", s.store, start, "--set=http.address="+beside.http)
	beside.awaitReadyz(unfit, http.StatusServiceUnavailable, "checkpoint move --from checkpoint.store=file")

	away, file := s.fromElsewhere()
	away.http = sandbox.ReserveAddr(t)
	apart := away.start("run", file, s.store, start, "--set=http.address="+away.http,
		"--set=checkpoint.path="+away.checkpoint())
	holds(t, away.awaitPage("/status", "a failover would publish duplicates"), []string{"outbox-relay checkpoint move"})
	apart.awaitLog("does not save to this standby's checkpoint store")

	changed := s.write("changed.yaml", "name: "+relayName(t)+"\nhttp: {address: \""+s.http+"\"}\n"+
		"checkpoint: {store: mysql}\n"+rules(sandbox.SharedMySQL(t).Addr(), sandbox.ReserveAddr(t), s.table, ""))
	s.prints(1, "checkpoint move --from=checkpoint.store=file --config="+changed, "stop all its instances")
}

//tier:long
func TestThePrintedMoveWorksForAnEntryOfSources(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "mysql")
	s.configure("", sourceEntry("a", sandbox.SharedMySQL(t).Addr()))
	s.insert("once")
	s.exits(0, "run", "--until-caught-up")

	refusal := s.exits(78, "run", "--until-caught-up", s.store)
	holds(t, refusal, []string{"--source " + relayName(t) + "-a"})
	s.pasteMove(refusal)
	s.catchUp("--sink=kafka")
	s.wantPublished("once")
}
