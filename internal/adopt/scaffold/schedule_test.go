package scaffold

import (
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/config"
)

func TestTheZoneOfScheduledRowsIsNotGuessed(t *testing.T) {
	const east, west = 9 * time.Hour, -8 * time.Hour
	dated := func(server, newest time.Duration) clocks {
		return clocks{server: server, leavesUTC: server != 0, hasWitness: true, newest: newest}
	}
	for name, c := range map[string]struct {
		clocks     clocks
		zone, step string
	}{
		"an empty table in UTC":       {},
		"old rows in UTC":             {clocks: dated(0, -30*time.Hour)},
		"local rows on a UTC server":  {clocks: dated(0, 2*time.Hour), step: "in the future"},
		"the server's zone, east":     {clocks: dated(east, east-time.Minute)},
		"the server's zone, west":     {clocks: dated(west, west-time.Minute)},
		"UTC, east":                   {clocks: dated(east, -time.Minute), zone: "UTC"},
		"UTC, west":                   {clocks: dated(west, -time.Minute), zone: "UTC"},
		"old rows":                    {clocks: dated(east, -time.Hour), step: "no recent row"},
		"an empty table":              {clocks: clocks{server: west, leavesUTC: true}, step: "(now UTC-08:00)"},
		"a zone that is UTC till May": {clocks: clocks{leavesUTC: true, hasWitness: true}, step: "no recent row"},
	} {
		t.Run(name, func(t *testing.T) {
			outbox := newTable("a.outbox", "id serial, payload json, sent_at time?, created_at time, available_at time")
			outbox.clocks = c.clocks

			p := propose(t, config.ModePoll, "", outbox)
			if got := p.Config.Tables[0].Poll.TimeZone; got != c.zone {
				t.Errorf("got the zone %q, want %q", got, c.zone)
			}
			wantLine(t, slices.DeleteFunc(p.Steps, func(s string) bool { return !strings.Contains(s, "zone") }), c.step)
		})
	}
}
