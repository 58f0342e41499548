package relay

import (
	"context"
	"log/slog"
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

func TestWhatAPermitDoesWithARow(t *testing.T) {
	const server = "3e11fa47-71ca-11e1-9e33-c80aa9429562:"
	for name, c := range map[string]struct {
		state  permit.State
		topic  string // of the corrected row
		policy poison.Action
		skip   string

		want         permitResult
		forgetsStall bool
	}{
		"corrected": {state: permit.Corrected, topic: "orders", want: permitReplacesRow},
		"corrected to another topic": {
			state: permit.Corrected, topic: "other", want: permitReplacesRow, forgetsStall: true,
		},
		"given up":               {state: permit.Gone, want: permitOmitsRow},
		"a stored skip":          {state: permit.Corrected, topic: "orders", skip: server + "2#0"},
		"the policy dead_letter": {state: permit.Gone, policy: poison.DeadLetter},
	} {
		id, _ := gtid.Parse(server + "2")
		published, _ := gtid.ParseSet(server + "1")
		var told string
		current := &currentRow{from: origin{name: []byte(server + "2"), id: id}}
		p := &rowDecider{
			log: slog.New(slog.DiscardHandler), activity: new(activity),
			held: hold.NewLedger(checkpoint.NewTracker(new(gtid.Set)), "", &checkpoint.Stalled{Through: published}),
			poison: &poisonHandler{
				opts:      &Options{Poison: poison.Policies{Default: poison.Policy{Action: c.policy}}},
				skips:     newRowSkips([]checkpoint.Skip{{Position: c.skip}}),
				onFailed:  func(_, _, _ string) { told += "the marker, " },
				onSkipped: func(string) { told += "the audit" },
				onDropped: func(*poison.Poison) { told += "the list" },
			},
		}
		current.row.Table = &event.Table{Schema: "app", Name: "o"}

		row := permit.Row{
			Name: permit.NameOf(&current.row), GTID: server + "2", State: c.state,
		}
		read := func(context.Context, permit.Rows) ([]permit.TableVersion, error) {
			if c.topic == "" {
				return []permit.TableVersion{{}}, nil
			}
			return []permit.TableVersion{{Record: &router.Record{Topic: c.topic}}}, nil
		}
		p.permit = permit.NewCursor(&permit.Permit{Rows: permit.Rows{row}}, read)

		got := p.applyPermit(t.Context(), current, &router.Poison{Position: server + "2#0", Topic: "orders"})
		if got != c.want || (told == "the marker, the audit") != (got != permitNotApplied) {
			t.Errorf("%s: got %d, and it has told %q", name, got, told)
		}
		if stalled := p.held.Progress("").Stalled; (stalled == nil) != c.forgetsStall {
			t.Errorf("%s: the checkpoint says %+v", name, stalled)
		}
	}
}
