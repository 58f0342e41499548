package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// fromElsewhere returns the site as seen from an empty directory, and the flag that names its configuration.
func (s *site) fromElsewhere() (*site, string) {
	away := *s
	away.dir = s.t.TempDir()
	return &away, "--config=" + filepath.Join(s.dir, "outbox-relay.yaml")
}

func TestAStandbyWithoutTheCheckpointKeepsTheBacklog(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	active := s.start("run")
	s.awaitReadyz(active, 200, "active")
	host, file := s.fromElsewhere()
	host.http = sandbox.ReserveAddr(t)
	standby := host.start("run", file, "--set=http.address="+host.http, "--set=checkpoint.path="+host.checkpoint())
	host.awaitReadyz(standby, 503, "checkpoint.store")
	s.exits(0, "pause")
	s.insert("backlog")
	active.stop()
	standby.awaitLog("reason=checkpoint_lost")
	host.awaitReadyz(standby, 503, "run: outbox-relay checkpoint set '' --config ")

	if err := os.Rename(s.checkpoint(), host.checkpoint()); err != nil {
		t.Fatal(err)
	}
	host.awaitReadyz(standby, 503, "paused")
	host.exits(0, "resume", file, "--set=http.address="+host.http)
	standby.stop()
	s.catchUp("--set=checkpoint.path=" + host.checkpoint())
	s.wantPublished("backlog")
}

func TestAnotherWorkingDirectoryIsNotAFirstStart(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	const relative = "--set=checkpoint.path=relay.checkpoint"
	holds(t, s.exits(0, "run", "--until-caught-up", relative),
		[]string{`WARN msg="no checkpoint: `, "not published", s.checkpoint()})
	away, file := s.fromElsewhere()
	holds(t, away.exits(78, "run", "--until-caught-up", file, relative),
		[]string{"has a checkpoint in " + s.checkpoint(), "run the relay in " + s.dir})
}

func TestAnotherStoreIsNotAFirstStart(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"mysql", "kafka"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			s := newPrintSite(t, store)
			s.catchUp("--set=checkpoint.store=file")
			s.insert("backlog")
			refusal := s.exits(78, "run", "--until-caught-up", s.store)
			holds(t, s.exits(1, "check", s.store), []string{s.checkpoint(), "--set checkpoint.store=" + store})
			s.pasteMove(refusal)
			wantCount(t, s.exits(0, "checkpoint", "show", s.store), "may be missing", 0)
			s.catchUp("--sink=kafka")
			s.wantPublished("backlog")
		})
	}
}

func TestCorrectingATableNameKeepsItsRows(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	text, err := os.ReadFile(filepath.Join(s.dir, "outbox-relay.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	typo := "--config=" + s.write("typo.yaml", strings.Replace(string(text), s.table, s.table+"x", 1))
	s.catchUp(typo)
	s.insert("meanwhile")
	s.catchUp(typo)
	holds(t, s.exits(78, "run"), []string{`no rule watches" tables=` + s.table + "x", "its rule: snapshot", "omits"})
	fixed := strings.Replace(string(text), "topic: ", "from: snapshot, topic: ", 1)
	s.catchUp("--config=" + s.write("fixed.yaml", fixed))
	s.wantPublished("meanwhile")
}
