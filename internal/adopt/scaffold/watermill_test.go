package scaffold

import (
	"testing"

	"outbox-relay/config"
)

func TestDelayedMessagesAreNotPublishedEarlyWithoutAsking(t *testing.T) {
	const ordinary = "offset serial, uuid char, payload json, metadata json"
	const delayed = ordinary + ", acked bool 0, delayed_until time?"
	for name, c := range map[string]struct {
		mode, columns       string
		asks                bool
		availableAt, action string
	}{
		"no mode":               {columns: delayed, asks: true},
		"another delay column":  {columns: ordinary + ", available_at time?", asks: true},
		"no delays":             {columns: ordinary},
		"the user wants binlog": {mode: config.ModeBinlog, columns: delayed},
		"the user wants polling": {
			mode: config.ModePoll, columns: delayed, availableAt: "delayed_until", action: config.ActionMark,
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := propose(t, c.mode, "", newTable("a.watermill_reminders", c.columns))

			rule := p.Config.Tables[0]
			if rule.Poll.AvailableAt != c.availableAt || rule.AfterPublish.Action != c.action {
				t.Errorf("got %+v", rule)
			}
			if asks := len(p.Questions) > 0; asks != c.asks || asks && p.Questions[0].Answers[0].Value != "source.mode=poll" {
				t.Errorf("got the questions %+v", p.Questions)
			}
			wantLine(t, p.Steps, "")
		})
	}
}
