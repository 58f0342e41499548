package relay_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestAFailoverIsLogged(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		var log bytes.Buffer
		g.options.Logger, g.lease.give = slog.New(slog.NewTextHandler(&log, nil)), false
		g.lease.loseToOther()
		g.start()
		after(time.Minute)
		g.lease.win()
		after(2 * interval)
		g.mustStop()

		_, afterwards, stoodBy := strings.Cut(log.String(), "msg=ready role=standby")
		tookOver := strings.Count(afterwards, "has taken over as the active instance") == 1
		if !stoodBy || !tookOver || strings.Count(afterwards, "msg=ready role=active") != 1 {
			t.Errorf("the log does not have both roles:\n%s", &log)
		}
	})
}
