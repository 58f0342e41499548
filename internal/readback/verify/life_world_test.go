package verify_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/status"
	"outbox-relay/router"
)

// This file has the table, the broker and the relay of the model in life_test.go.

const (
	lifeTable  = "shop.outbox"
	lifeServer = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

	topicLimit, deadLimit = 1000, 2000 // bytes of a value

	missingTopic = "oders"
)

// cause is what is wrong with a row.
type cause string

const (
	sound      cause = "sound"
	nullKey    cause = "a NULL key"
	badTopic   cause = "an invalid topic"
	badHeaders cause = "bad headers"
	misspelled cause = "a misspelled topic"
	large      cause = "a value too large for its topic"
	huge       cause = "a value too large for a dead letter"
)

// lifeRow is a row, with what the model knows of it.
type lifeRow struct {
	id, key       string
	transaction   string
	inserted, now cause
	written       time.Time
	deleted       bool

	inSnapshot    bool // a snapshot with snapshot.where has read it
	reusesID      bool // an older row had its id
	stalled       bool // it waits for its topic
	unlisted      bool // the list of skipped rows counts it, and lacks its id
	skippedByHand bool
	givenUp       bool // the operator has agreed to do without it
	first         int  // numbers its first record among all, from 1
	unordered     bool // no order is promised for that record
}

// world implements the ports of fix and of deadletter, in life_ports_test.go.
type world struct {
	rule, policy string
	reader       *outboxread.Reader
	rows         []*lifeRow
	uuids        bool
	maxIDs       int // of the list of skipped rows

	limit   int
	topics  map[string][]*sarama.ConsumerMessage
	records int
	letters []publisher.Letter
	place   publisher.Place
	decoded *deadletter.Progress // of place; may be nil

	passed int // rows
	halt   *status.Halt
	stored checkpoint.Checkpoint
	permit *permit.Cursor // may be nil
	// crashesAfter is how many rows of permits the relay takes before it is killed; negative for no limit.
	crashesAfter int

	// fuse is how many changes the running command makes before it is killed; negative for no limit.
	fuse    int
	journal []string
}

var lifeLayout = func() *event.Table {
	t := &event.Table{Schema: "shop", Name: "outbox", HasNames: true, HasSigns: true}
	for _, name := range []string{"id", "topic", "k", "v", "h"} {
		t.Columns = append(t.Columns,
			event.Column{Name: name, Type: event.ColumnVarchar, Meta: 4000, Collation: 255, Visible: true})
	}
	return t
}()

var lifeRules = []string{"an id header", "no id", "binary", "structured"}

func newWorld(rule, policy string) (*world, error) {
	r := router.Rule{
		Table: lifeTable, Preset: "none", Topic: "{topic}", Key: "{k}", Value: "{v}",
		Headers: []router.HeaderRule{{Name: "*", Value: "{h}"}},
	}
	switch rule {
	case "an id header":
		r.Headers = append(r.Headers, router.HeaderRule{Name: "id", Value: "{id}"})
	case "binary", "structured":
		r.Preset = "cloudevents"
		r.CloudEvents = &router.CloudEvents{
			Mode: rule, ID: "{id}", Source: "shop", Type: "made", DataContentType: "application/json",
		}
	}
	rules, err := router.New(router.Options{Rules: []router.Rule{r}})

	tables := []outboxread.Table{{Name: catalog.TableName{Schema: "shop", Name: "outbox"}}}
	return &world{
		rule: rule, policy: policy, limit: topicLimit, fuse: -1, crashesAfter: -1, place: publisher.Place{Offset: -1},
		reader: &outboxread.Reader{Router: rules, Tables: tables, Binlog: new(outboxread.Binlog)},
		topics: map[string][]*sarama.ConsumerMessage{"orders": nil, "dead": nil},
	}, err
}

func (r *lifeRow) tag() string { return "(row " + r.id + ")" }

// read returns the row from the binlog or from its table.
func (r *lifeRow) read(logged bool) *outboxread.Row {
	row := &outboxread.Row{ID: []byte(r.id), FromBinlog: logged, Micros: r.written.UnixMicro(), Ordered: true}
	row.Table, row.Position = lifeLayout, []byte("snapshot:"+lifeTable+":"+r.id)
	c := r.now
	if logged {
		c, row.Position = r.inserted, []byte(r.transaction)
	}

	topic, padding, headers := "orders", 0, `{"from": "shop"}`
	switch c {
	case badTopic:
		topic = "or ders"
	case misspelled:
		topic = missingTopic
	case badHeaders:
		headers = "[1]"
	case large:
		padding = topicLimit
	case huge:
		padding = deadLimit
	}
	for _, text := range []string{r.id, topic, r.key, `"` + r.tag() + strings.Repeat(".", padding) + `"`, headers} {
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte(text)})
	}
	if c == nullKey {
		row.Cells[2] = event.Cell{State: event.CellNull}
	}
	return row
}

func (w *world) rowOf(value []byte) *lifeRow {
	return w.rows[slices.IndexFunc(w.rows, func(r *lifeRow) bool { return strings.Contains(string(value), r.tag()) })]
}

func (w *world) inKafka(r *lifeRow) bool {
	isOwn := func(m *sarama.ConsumerMessage) bool { return strings.Contains(string(m.Value), r.tag()) }
	return slices.ContainsFunc(w.topics["orders"], isOwn)
}

func (w *world) write(rec *router.Record) {
	m := &sarama.ConsumerMessage{
		Topic: rec.Topic, Offset: int64(len(w.topics[rec.Topic])), Key: rec.Key, Value: rec.Value,
		Timestamp: time.UnixMilli(rec.TimestampMillis),
	}
	for _, h := range rec.Headers {
		m.Headers = append(m.Headers, &sarama.RecordHeader{Key: []byte(h.Key), Value: h.Value})
	}
	w.topics[rec.Topic] = append(w.topics[rec.Topic], m)
}

// writeOlderRecord adds the record of a row that had the same id before the table was truncated.
func (w *world) writeOlderRecord(r *lifeRow) error {
	older := lifeRow{id: r.id, key: r.key, inserted: sound, written: r.written.Add(-time.Second)}
	older.transaction = "00000000-0000-0000-0000-000000000001:" + r.id
	row := older.read(true)
	row.Cells[3].Raw = []byte(`"an older event"`)

	var rec router.Record
	_, err := w.reader.Route(row, row.Micros, &rec)
	w.write(&rec)
	return err
}

// produce reports whether the broker takes a row's record.
func (w *world) produce(rec *router.Record) bool {
	if len(rec.Value) > w.limit || rec.Topic == missingTopic {
		return false
	}
	w.write(rec)
	w.records++
	row := w.rowOf(rec.Value)
	row.first, row.givenUp = cmp.Or(row.first, w.records), false
	return true
}

// replay publishes a row from its table, if it has a record.
func (w *world) replay(r *lifeRow) bool {
	var rec router.Record
	_, err := w.reader.Route(r.read(false), time.Now().UnixMicro(), &rec)
	return err == nil && w.produce(republish.Marked(&rec, time.Now()))
}

// runRelay takes the new rows, until one halts it.
func (w *world) runRelay() {
	for w.halt = nil; w.passed < len(w.rows); w.passed++ {
		row, rec := w.rows[w.passed], new(router.Record)
		_, err := w.reader.Route(row.read(true), row.written.UnixMicro(), rec)

		reason := publisher.ReasonTooLarge
		switch bad, rejected := errors.AsType[*router.Poison](err); {
		case rejected && !row.skippedByHand && w.passes(row, bad.Reason):
			continue
		case rejected:
			reason, rec.Topic = string(bad.Reason), cmp.Or(bad.Topic, rec.Topic)
		case rec.Topic == missingTopic:
			row.stalled, row.unordered = true, true
			continue
		case !row.skippedByHand && w.passes(row, poison.TooLarge):
			continue
		case w.isParked(rec):
			reason = poison.ReasonParked
		case w.produce(rec):
			continue
		}

		switch {
		case w.policy == "skip", row.skippedByHand:
			w.listAsSkipped(row, reason)
		case w.policy == "halt":
			w.halt = &status.Halt{
				GTID: row.transaction, Position: row.transaction + "#0", Table: lifeTable, ID: row.id, PoisonReason: reason,
			}
			return
		default:
			w.addLetter(rec, reason, row)
		}
	}
}

func (w *world) listAsSkipped(row *lifeRow, reason string) {
	found := rowlist.Entry{Table: lifeTable, Reason: rowlist.Reason(reason), ID: loss.ID(row.id), Rows: 1}
	w.stored.Skipped = w.stored.Skipped.WithAtMost(w.maxIDs, []rowlist.Entry{found}, time.Now())
	row.unlisted = w.stored.Skipped.Of(lifeTable).IDs[found.ID] == 0
}

// saved returns how many rows the checkpoint has passed. A stall keeps it back.
func (w *world) saved() int {
	if first := slices.IndexFunc(w.rows, func(r *lifeRow) bool { return r.stalled }); first >= 0 {
		return first
	}
	return w.passed
}

func (w *world) stalls() bool { return w.saved() < w.passed }

// inFlight reports whether the checkpoint lacks a row. It can list a skipped one before it has passed its transaction.
func (w *world) inFlight(n int) bool {
	row := w.rows[n]
	listedEarly := n >= w.saved() && w.listedAsSkipped(row) && row.first == 0
	return n >= w.passed || row.stalled || listedEarly
}

func (w *world) listedAsSkipped(r *lifeRow) bool {
	n := w.stored.Skipped.Of(lifeTable)
	return r.unlisted || n != nil && n.IDs[r.id] > 0
}

func firstTransactions(n int) *gtid.Set {
	if n == 0 {
		return new(gtid.Set)
	}
	set, _ := gtid.ParseSet(fmt.Sprintf("%s:1-%d", lifeServer, n))
	return set
}

func (w *world) checkpoint() *checkpoint.Checkpoint {
	c := w.stored
	c.GTIDSet = firstTransactions(w.saved())
	if w.stalls() {
		waiting := []checkpoint.WaitingTopics{{Topics: []string{missingTopic}}}
		c.Stalled = &checkpoint.Stalled{Through: firstTransactions(w.passed), Waiting: waiting, LatestMicros: math.MaxInt64}
	}
	return &c
}

// passes applies the permit to a rejected row. A crash comes after the row's record, and before its checkpoint.
func (w *world) passes(row *lifeRow, reason router.Reason) bool {
	if w.permit == nil {
		return false
	}
	inserted := row.read(true)
	state, rec, _ := w.permit.ConsumeRow(context.Background(), permit.Insert{
		Name: permit.NameOf(&inserted.Row), GTID: string(inserted.Position), CommitMicros: inserted.Micros,
		Reason: reason,
	})
	if state == "" || rec != nil && !w.produce(rec) {
		return false
	}

	w.crashesAfter--
	if w.crashesAfter == 0 {
		w.permit = nil
		return false
	}
	row.skippedByHand = true
	return true
}

func (w *world) isParked(rec *router.Record) bool {
	return w.policy == "park" && slices.ContainsFunc(w.letters[max(w.place.Offset, 0):], func(l publisher.Letter) bool {
		info, _ := poison.ReadDeadLetter(l.Record)
		return info.Topic == rec.Topic && string(l.Record.Key) == string(rec.Key)
	})
}

// addLetter writes the format of docs/fix/poison-rows.md.
func (w *world) addLetter(rec *router.Record, reason string, row *lifeRow) {
	out := &router.Record{Topic: "dead", Key: rec.Key, Value: rec.Value, TimestampMillis: row.written.UnixMilli()}
	out.Headers = slices.DeleteFunc(rec.Headers, func(h router.Header) bool { return h.Key == router.PositionHeader })
	add := func(name, value string) {
		out.Headers = append(out.Headers, router.Header{Key: name, Value: []byte(value)})
	}
	add("dead-letter-reason", reason)
	add("dead-letter-topic", rec.Topic)
	add("dead-letter-table", lifeTable)
	add("dead-letter-size", strconv.Itoa(len(rec.Value)))
	add("dead-letter-sha256", deadletter.HashOf(rec.Value))
	if len(rec.Value) > deadLimit {
		out.Value = nil
	}
	if _, err := poison.Redrive(out); err != nil {
		add("dead-letter-id", row.id)
	}
	add(router.PositionHeader, row.transaction+"#0")

	w.letters = append(w.letters, publisher.Letter{Offset: int64(len(w.letters)), Time: row.written, Record: out})
	w.write(out)
}
