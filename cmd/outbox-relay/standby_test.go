package main

import (
	"encoding/json"
	"net/http"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
)

func TestCommandsAtAStandby(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "mysql")
	s.awaitReadyz(s.start("run", s.store), http.StatusOK, "active")
	var active status.Status
	sandbox.Require(t, json.Unmarshal([]byte(s.awaitPage("/status", "instance")), &active))
	standby := &site{t: t, dir: s.dir, http: sandbox.ReserveAddr(t)}
	address := "--set=http.address=" + standby.http
	standby.awaitReadyz(standby.start("run", s.store, address), http.StatusOK, "standby")
	there := " " + s.store + " " + address

	named := "last saved by " + active.Instance + ", "
	s.prints(0, "status"+there, named)
	for _, command := range []string{"fix", "fix 9f2c41d7", "dismiss 9f2c41d7", "skip x#1", "skip --topic=t", "pause"} {
		s.prints(1, command+there, named, "!stands by here")
	}
	s.prints(0, "status --set=source.password=wrong"+there, named) // status does not log in
	s.prints(1, "skip x#1 "+s.store, "!last saved")

	s.prints(0, "status"+there, "1 problem", "runbook.md#paused", "outbox-relay resume")
	s.prints(1, "resume"+there, named)
	s.prints(0, "status"+there, "No problems here")
}
