package redrive

import (
	"testing"

	"outbox-relay/router"
)

func TestARowIsPairedOnlyWithItsOwnDeadLetter(t *testing.T) {
	type pairing struct {
		sent    router.Record // of the dead letter
		letter  deadLetter
		row     candidateRow
		others  []deadLetter
		matched bool
	}
	record := func() router.Record {
		return router.Record{Headers: []router.Header{{Key: "type", Value: []byte("paid")}, {Key: runIDHeader}}}
	}
	header := func(key string) func(*pairing) {
		return func(p *pairing) { p.sent.Headers = append(p.sent.Headers, router.Header{Key: key}) }
	}
	anonymous := func(fresh, matched bool) func(*pairing) {
		return func(p *pairing) { p.letter.hasNoRowID, p.letter.publishedNow, p.matched = true, fresh, matched }
	}

	for name, c := range map[string]struct {
		change func(*pairing)
		want   int
	}{
		"the same record":        {func(*pairing) {}, 1},
		"another header value":   {func(p *pairing) { p.sent.Headers[0].Value = []byte("due") }, 0},
		"a header less":          {func(p *pairing) { p.sent.Headers = p.sent.Headers[1:] }, 0},
		"a header more":          {header("tenant"), 0},
		"a position header":      {header(router.PositionHeader), 1},
		"another process":        {func(p *pairing) { p.sent.Headers[1].Value = []byte("2") }, 1},
		"another partition":      {func(p *pairing) { p.sent.Partition = 3 }, 0},
		"another partition key":  {func(p *pairing) { p.sent.PartitionKey = []byte("k") }, 0},
		"another timestamp":      {func(p *pairing) { p.letter.timestamp = 5 }, 0},
		"a replaced timestamp":   {func(p *pairing) { p.letter.timestamp = -1 }, 1},
		"the commit's timestamp": {func(p *pairing) { p.row.timestamp = -1 }, 1},
		"not published":          {func(p *pairing) { p.letter.published = false }, 0},
		"an equal one waits":     {func(p *pairing) { p.others = []deadLetter{{position: "b"}} }, 0},
		"spent":                  {func(p *pairing) { p.letter.alreadyMatched = true }, 0},
		"anonymous":              {anonymous(true, false), 1},
		"anonymous and old":      {anonymous(false, false), 0},
		"anonymous and matched":  {anonymous(true, true), 0},
	} {
		p := pairing{sent: record(), letter: deadLetter{position: "a", published: true}}
		p.row = candidateRow{requiredHeaders: hashHeaders(&p.sent), allowedHeaders: headerNames(&p.sent)}
		c.change(&p)
		p.letter.headers, p.letter.headerNames = hashHeaders(&p.sent), headerNames(&p.sent)

		proven, used := matchRows(append(p.others, p.letter), []candidateRow{p.row}, map[string]bool{"a": p.matched})
		if len(proven) != c.want || len(used) != c.want {
			t.Errorf("%s: %d rows are proven by %d dead letters, want %d", name, len(proven), len(used), c.want)
		}
	}
}

func TestWhatIdentifiesTheRowOfARecord(t *testing.T) {
	for _, c := range []struct{ header, id, value, want string }{
		{"id", "7", "{}", "id 7"},
		{"ce_id", "7", "{}", "id 7"},
		{"id", "", "{}", ""},
		{"type", "7", "{}", ""},
		{"type", "7", `{"specversion":"1.0"}`, "in the value"},
	} {
		rec := &router.Record{Value: []byte(c.value), Headers: []router.Header{{Key: c.header, Value: []byte(c.id)}}}
		if got := rowIdentityOf(rec); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
