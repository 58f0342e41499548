package redrive

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/router"
)

// memoryTopic is a partition of dead letters, and a sender that takes them all.
type memoryTopic struct {
	records []*router.Record
	place   publisher.Place
	err     error // of each read and write
}

func (m *memoryTopic) add(rec router.Record, position string) {
	rec.Headers = append(slices.Clip(rec.Headers),
		router.Header{Key: "dead-letter-reason", Value: []byte("too_large")},
		router.Header{Key: "dead-letter-topic", Value: []byte("t")},
		router.Header{Key: "dead-letter-table", Value: []byte("app.o")},
		router.Header{Key: "dead-letter-position", Value: []byte(position)})
	m.records = append(m.records, &rec)
}

func (m *memoryTopic) Read(_ context.Context, _ publisher.Reading, receive func(publisher.Letter) error) error {
	err := m.err
	for offset, rec := range m.records {
		err = errors.Join(err, receive(publisher.Letter{Offset: int64(offset), Record: rec}))
	}
	return err
}

func (m *memoryTopic) Places(context.Context) (map[int32]publisher.Place, error) {
	return map[int32]publisher.Place{0: m.place}, nil
}

func (m *memoryTopic) Annotate(_ int32, offset int64, note string) error {
	m.place = publisher.Place{Offset: offset, Note: note}
	return m.err
}

func (*memoryTopic) Prepare(context.Context, *router.Record) error { return nil }

func (*memoryTopic) Send(_ context.Context, records ...*router.Record) ([]*router.Record, error) {
	return records, nil
}

// open starts from the stored state, as each command does.
func (m *memoryTopic) open(t *testing.T, publish bool) (*Queue, deadLetterIndex) {
	t.Helper()
	inner, err := deadletter.Open(t.Context(), deadletter.Options{Topic: "dead"}, m)
	if err == nil && publish {
		err = inner.NewRedriveRun(m, deadletter.Plan{}).Run(t.Context(), publisher.Reading{All: true})
	}
	if err != nil {
		t.Fatal(err)
	}

	q := &Queue{Queue: inner}
	all, err := q.readDeadLetters(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return q, all
}

func TestWhichStoredDeadLettersProveARow(t *testing.T) {
	for name, c := range map[string]struct {
		position, identity          string
		passed, earlier, now, proof bool
	}{
		"waiting":               {position: "poll:app.o:7#0", identity: "row app.o:7"},
		"only passed":           {position: "poll:app.o:7#0", identity: "row app.o:7", passed: true},
		"published earlier":     {position: "poll:app.o:7#0", identity: "row app.o:7", earlier: true, proof: true},
		"another row's":         {position: "snapshot:app.o:8#0", now: true},
		"anonymous":             {position: "g#0", now: true, proof: true},
		"anonymous and earlier": {position: "g#0", earlier: true},
	} {
		m, value := new(memoryTopic), []byte("v")
		m.add(router.Record{Value: value}, c.position)
		if c.passed {
			m.place.Offset = 1
		}
		m.open(t, c.earlier)

		_, all := m.open(t, c.now)
		equal := all[fingerprintOf("app.o", "t", nil, c.identity, deadletter.HashOf(value))]
		if proven, _ := matchRows(equal, []candidateRow{{timestamp: -1}}, nil); (len(proven) == 1) != c.proof {
			t.Errorf("%s: %+v proves %d rows", name, equal, len(proven))
		}
	}
}

func TestADeadLetterWithAnotherHeaderProvesNoRow(t *testing.T) {
	m := new(memoryTopic)
	m.add(router.Record{Value: []byte("v"), Headers: []router.Header{{Key: "tenant"}}}, "g#0")
	_, all := m.open(t, true)

	l := all[fingerprintOf("app.o", "t", nil, "", deadletter.HashOf([]byte("v")))][0]
	with, without := candidateRow{timestamp: -1, allowedHeaders: []string{"tenant"}}, candidateRow{timestamp: -1}
	if !with.matches(l) || without.matches(l) {
		t.Errorf("it has the headers %q", l.headerNames)
	}
}

func TestDeadLettersAreSpentUpToTheFirstWithoutARow(t *testing.T) {
	m := new(memoryTopic)
	for _, position := range []string{"a", "b", "c"} {
		m.add(router.Record{Value: []byte("v")}, position)
	}
	q, all := m.open(t, true)

	for _, step := range []struct{ matched, want string }{{"b", ""}, {"a", "a"}, {"c", "a"}, {"b", "ab"}} {
		err := q.storeMatchedOffsets(all, map[string]bool{step.matched: true})
		q, all = m.open(t, false)
		var spent []byte
		for _, l := range all[fingerprintOf("app.o", "t", nil, "", deadletter.HashOf([]byte("v")))] {
			if l.alreadyMatched {
				spent = append(spent, l.position...)
			}
		}
		if err != nil || string(spent) != step.want {
			t.Fatalf("%+v: %q are spent (error: %v)", step, spent, err)
		}
	}

	m.err = io.EOF
	if err := q.storeMatchedOffsets(all, map[string]bool{"c": true}); !errors.Is(err, io.EOF) {
		t.Errorf("a failed write: %v", err)
	}
}

// The Outbox has no tables, so that a search would panic.
func TestNoTableIsSearchedWithoutAPublishedDeadLetterAndTheWholeTopic(t *testing.T) {
	for publish, want := range map[bool]error{false: nil, true: io.EOF} {
		m := new(memoryTopic)
		m.add(router.Record{Value: []byte("v")}, "g#0")
		q, _ := m.open(t, publish)
		m.err = want
		if got, err := q.MarkRows(t.Context(), Outbox{}); got != (MarkResult{}) || !errors.Is(err, want) {
			t.Errorf("got %+v and %v, want %v", got, err, want)
		}
	}
}

func textRow(payload string) *afterpublish.FailedRow {
	const utf8mb4 = 255
	column := event.Column{Name: "payload", Type: event.ColumnVarchar, Meta: 200, Collation: utf8mb4}
	table := &event.Table{Schema: "app", Name: "o", HasNames: true, Columns: []event.Column{column}}
	cells := []event.Cell{{State: event.CellValue, Raw: []byte(payload)}}
	return &afterpublish.FailedRow{Row: &binlog.Row{Table: table, Cells: cells}}
}

func TestOnlyAnUnchangedRowFindsItsDeadLetterWithoutItsCommitTime(t *testing.T) {
	structured := &router.CloudEvents{Mode: "structured", ID: "7", Source: "/s", Type: "e"}
	for name, rule := range map[string]router.Rule{
		"plain":             {Preset: "none"},
		"a CloudEvent":      {Preset: "cloudevents", CloudEvents: structured},
		"a schema mismatch": {Preset: "none", Subject: "s"},
	} {
		rule.Table, rule.Topic, rule.Key, rule.Value = "app.o", "t", "k", "{payload}"
		routes := router.Options{Rules: []router.Rule{rule}}
		r := failedRowRouter{Outbox: &Outbox{Encoder: failingEncoder{new(router.Poison)}}, routes: routes}

		for payload, want := range map[string]bool{"inserted": true, "rewritten": false} {
			prints, err := r.possibleFingerprints(t.Context(), textRow(payload))
			var rec router.Record
			_, routeErr := r.router.Route(r.binding, textRow("inserted").Cells, router.Meta{CommitMicros: 5e9}, 0, &rec)
			m := new(memoryTopic)
			m.add(rec, "g#0")

			_, all := m.open(t, false)
			found := slices.ContainsFunc(prints, func(f fingerprint) bool { return all[f] != nil })
			if err = errors.Join(err, routeErr); err != nil || found != want {
				t.Errorf("%s, %s: found: %t, error: %v", name, payload, found, err)
			}
		}
	}
}

func TestARuleThatDoesNotFitIsAnError(t *testing.T) {
	for _, value := range []string{"{", "{absent}"} {
		rule := router.Rule{Table: "app.o", Preset: "none", Topic: "t", Key: "k", Value: value}
		r := failedRowRouter{Outbox: new(Outbox), routes: router.Options{Rules: []router.Rule{rule}}}
		if got, err := r.possibleFingerprints(t.Context(), textRow("v")); err == nil {
			t.Errorf("%s: got %x", value, got)
		}
	}
}
