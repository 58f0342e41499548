package scaffold

import (
	"strings"
	"testing"

	"outbox-relay/config"
)

func TestAStatusIsReadWithoutAnUnsentRow(t *testing.T) {
	of := func(columns string) *table { return newTable("a.outbox", "id serial, payload json, "+columns) }
	const dated = "sent_at BETWEEN '1970-01-02' AND NOW() + INTERVAL 2 DAY"
	for name, c := range map[string]struct {
		table        *table
		sent, unsent string
		unclear      bool
	}{
		"all SENT": {of("status char").with("status", "SENT"), "status = 'SENT'", "(status = 'SENT') IS NOT TRUE", false},
		"a default": {
			of("state char NEW").with("state", "DONE", "RETRY"), "state = 'DONE'", "state = 'NEW' OR state = 'RETRY'", false,
		},
		"a cancelled row": {
			of("status char").with("status", "CANCELLED", "SENT"),
			"status = 'SENT'", "(status = 'SENT' OR status = 'CANCELLED') IS NOT TRUE", false,
		},
		"an unknown word": {
			of("status char NEW").with("status", "HELD", "SENT"), "status = 'SENT'", "(status = 'SENT') IS NOT TRUE", true,
		},
		"a flag":            {of("processed int").with("processed", "1"), "processed = 1", "processed = 0", false},
		"a flag of letters": {of("is_sent char N").with("is_sent", "Y"), "is_sent = 'Y'", "is_sent = 'N'", false},
		"a flag that is NULL": {
			of("acked int").with("acked", "1", null), "acked = 1", "acked = 0 OR acked IS NULL", false,
		},
		"a code":      {of("status int 0").with("status", "2"), "status = 2", "status = 0", false},
		"two codes":   {of("status int 0").with("status", "1", "2"), "", "", true},
		"a date":      {of("sent_at time?"), dated, "sent_at IS NULL OR NOT (" + dated + ")", false},
		"a Unix time": {of("done_at int"), "done_at > 0", "done_at IS NULL OR NOT (done_at > 0)", false},
		"codes and a date": {
			of("status int, sent_at time?").with("status", "3"), dated, "(" + dated + ") IS NOT TRUE", true,
		},
		"the order's status":   {of("order_status char").with("order_status", "COMPLETED"), "", "", true},
		"a finished default":   {of("status char SENT").with("status", "SENT"), "", "", true},
		"a time of the insert": {of("published_at time CURRENT_TIMESTAMP"), "", "", false},
	} {
		s := c.table.readSending()
		plain := strings.NewReplacer("`", "").Replace
		if plain(s.sent) != c.sent || plain(s.unsent) != c.unsent || s.unclear != c.unclear {
			t.Errorf("%s: %+v", name, s)
		}
	}
}

func TestModulithsStatusPublishedIsNotSent(t *testing.T) {
	events := newTable("a.EVENT_PUBLICATION",
		"ID key, LISTENER_ID char, EVENT_TYPE char, SERIALIZED_EVENT text, STATUS char, COMPLETION_DATE time?").
		with("STATUS", "PUBLISHED")
	if s := events.readSending(); !strings.HasPrefix(s.sent, "`COMPLETION_DATE`") {
		t.Errorf("%+v", s)
	}
	wantLine(t, propose(t, config.ModeBinlog, "", events).Notices, "writes no row for an event without a listener")
}

func TestWatermillsForwarderIsToldFromATopic(t *testing.T) {
	const envelope = `{"destination_topic":"t","uuid":"u","payload":"e30=","metadata":{}}`
	for _, c := range []struct {
		name     string
		payloads []string
		unwraps  bool
		step     string
	}{
		{"watermill_events", []string{envelope}, true, ""},
		{"watermill_outbox", []string{"{}"}, false, ""},
		{"watermill_events", []string{envelope, "{}"}, true, "only some rows are envelopes"},
		{"watermill_forwarder_topic", nil, true, ""},
		{"watermill_orders", nil, false, ""},
	} {
		messages := newTable("a."+c.name, "offset serial, uuid char, payload json, metadata json")
		p := propose(t, config.ModeBinlog, "", messages.with("payload", c.payloads...))
		if value := p.Config.Tables[0].Value; strings.Contains(value, "from_base64") != c.unwraps {
			t.Errorf("%+v: the value is %s", c, value)
		}
		wantLine(t, p.Steps, c.step)
	}
}

func TestASnapshotTakesRowsThatTheWorkerClaimsOrFailsAfterInit(t *testing.T) {
	const claimed = "status = 'NEW' OR status IN ('PROCESSING', 'SENDING', 'IN_PROGRESS', 'RETRY')"
	b := newTable("a.outbox", "id serial, payload json, status char NEW").backlog()
	b.failed = b.mayFail

	for noneFailed, want := range map[bool]string{false: claimed, true: claimed + " OR status IN ('FAILED', 'ERROR')"} {
		b.noneFailed = noneFailed
		if got := strings.ReplaceAll(b.toPublish(), "`", ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
