package relay

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

// circumstances has the values of all that decides a row's fate. A combination takes one word from each line.
var circumstances = []string{
	"sound ignored rejected misfit large", // by its rule, for its schema, and for its topic
	"unknown known",                       // as poison, from the previous session
	"first published waiting",             // its first reading, or what a stall has done with it
	"unskipped dropped lettered spared other-dropped",
	"uncounted corrected moved gone", // in a permit; moved to the other topic
	"halt skip dead_letter row-skipped",
	"at-least-once exactly-once",
}

// fates is read from the top. A line applies if a combination has one word of each of its groups.
var fates = []struct{ when, want string }{
	{"known", "halt"},
	{"ignored", ""},
	{"published", ""},
	{"waiting spared", ""},

	{"sound|misfit|large dropped", "failed, excused, listed"},
	{"sound|misfit|large lettered", "failed, excused, to dead"},
	{"sound", "framed, to orders"},

	{"large uncounted|skip|dead_letter|row-skipped", "framed, to orders"}, // which Kafka then refuses
	{"large gone", "framed, failed, excused"},
	{"large corrected", "framed, failed, excused, framed, to orders"},
	{"large other-dropped", "framed, failed, excused, failed, excused, listed"},
	{"large", "framed, failed, excused, framed, to other"},

	{"skip|row-skipped", "failed, excused, listed"},
	{"dead_letter dropped|lettered", "failed, to dead"},
	{"dead_letter", "in its turn, failed, to dead"},
	{"uncounted", "halt"},

	{"gone", "failed, excused"},
	{"corrected dropped", "failed, excused, failed, excused, listed"},
	{"corrected lettered", "failed, excused, failed, excused, to dead"},
	{"corrected", "failed, excused, framed, to orders"},
	{"moved other-dropped", "failed, excused, failed, excused, listed"},
	{"moved", "failed, excused, framed, to other"},
}

func TestTheFateOfARowUnderEveryCombinationOfExceptions(t *testing.T) {
	t.Parallel()
	routes, err := router.New(router.Options{Rules: []router.Rule{{
		Table: "app.o", Preset: "none", Topic: "orders", Key: "{k}", Value: "{v}",
		WhenNot: map[string][]string{"v": {"ignored"}}, Otherwise: "ignore",
	}}})
	if err != nil {
		t.Fatal(err)
	}
	m := newMetrics(&Relay{history: new(history)}, prometheus.NewRegistry())

	used := map[int]bool{}
	for _, words := range combinations(circumstances) {
		trial := &rowTrial{words: words}
		line := slices.IndexFunc(fates, func(f struct{ when, want string }) bool { return trial.has(f.when) })
		used[line] = true

		if got := trial.run(t, routes, m); got != fates[line].want {
			t.Fatalf("%v: got %q, want %q", words, got, fates[line].want)
		}
	}
	if len(used) != len(fates) {
		t.Errorf("only the lines %v apply", used)
	}
}

// The marker does not store every evident failure, since the rules find it again. They accept an oversized row.
func TestTheCleanupIsToldOfEachOversizedRowThatIsGivenUp(t *testing.T) {
	trial := &rowTrial{words: []string{"large", "gone"}}
	e := rowDecider{permit: trial.permit()}

	bad := e.predictPoison(&currentRow{from: origin{name: []byte(trialGTID.String())}}, nil)
	if bad == nil || bad.IsReproducible() {
		t.Errorf("got %+v", bad)
	}
}

func combinations(lines []string) (all [][]string) {
	if len(lines) == 0 {
		return [][]string{nil}
	}
	for _, rest := range combinations(lines[1:]) {
		for word := range strings.FieldsSeq(lines[0]) {
			all = append(all, append([]string{word}, rest...))
		}
	}
	return all
}

// rowTrial passes one row to a pump. It is that pump's sink and encoder, and notes what happens.
type rowTrial struct {
	sink.Sink // nil

	words  []string
	events []string
}

func (r *rowTrial) has(groups string) bool {
	for group := range strings.FieldsSeq(groups) {
		if !slices.ContainsFunc(strings.Split(group, "|"), func(w string) bool { return slices.Contains(r.words, w) }) {
			return false
		}
	}
	return true
}

func (r *rowTrial) note(event string) { r.events = append(r.events, event) }

func (r *rowTrial) Publish(_ context.Context, rec *router.Record, _ uint64) error {
	r.note("to " + rec.Topic)
	return nil
}

func (r *rowTrial) Refuse(_ context.Context, _ *router.Record, _ uint64, bad *poison.Poison) error {
	r.note("in its turn")
	return bad
}

func (r *rowTrial) Encode(_ context.Context, rec *router.Record) error {
	if string(rec.Value) == "misfit" {
		return &router.Poison{Reason: router.ReasonSchemaMismatch, Position: trialRow, Table: rec.Table, Topic: rec.Topic}
	}
	r.note("framed")
	return nil
}

var (
	trialGTID = gtid.GTID{UUID: stalledSource, Number: 11}
	trialRow  = trialGTID.String() + "#0"
)

func (r *rowTrial) run(t *testing.T, routes *router.Router, m *metrics) string {
	s := r.session(routes, m)
	in := binlogInput{pump: newPump(s, r)}
	tx := committedAt(trialGTID.Number, 0)
	tx.GTID = trialGTID
	// The transaction has no rows, which only package binlog can add.
	if err := in.handleTransaction(t.Context(), t.Context(), tx); err != nil {
		t.Fatal(err)
	}

	in.pump.row = r.row()
	in.pump.from = origin{seq: s.tracker.BeginRows(0), name: []byte(trialGTID.String()), id: trialGTID}
	enqueued, err := in.pump.publishRow(t.Context(), 0)
	if isHalt(err) {
		r.note("halt")
	} else if err != nil {
		t.Fatal(r.words, err)
	}

	got := strings.Join(r.events, ", ")
	uncommitted := enqueued && s.committer != nil && s.committer.partial.Rows != 1
	if enqueued != strings.Contains(got, "to ") || uncommitted {
		return fmt.Sprintf("%s (enqueued: %t, uncommitted: %t)", got, enqueued, uncommitted)
	}
	return got
}

func (r *rowTrial) row() binlog.Row {
	row := binlog.Row{Table: &event.Table{Schema: "app", Name: "o", HasNames: true, HasSigns: true}}
	for _, name := range []string{"k", "v"} {
		column := event.Column{Name: name, Type: event.ColumnVarchar, Meta: 255, Collation: 255, Nullable: true}
		row.Table.Columns = append(row.Table.Columns, column)
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte(r.words[0])})
	}
	if r.has("rejected") {
		row.Cells[0] = event.Cell{State: event.CellNull}
	}
	return row
}

func (r *rowTrial) session(routes *router.Router, m *metrics) *session {
	o := completed(Options{Router: routes, Logger: slog.New(slog.DiscardHandler), MaxInFlight: 10})
	o.Poison.Default = r.policy()
	tracker := checkpoint.NewTracker(readThrough(10))
	s := &session{
		opts: o, log: o.Logger, metrics: m, tracker: tracker, progress: newProgress(tracker), saver: new(saver),
		encoder: &retryingEncoder{encoder: r}, permit: r.permit(),
		stalls: &stalls{log: o.Logger, held: hold.NewLedger(tracker, "", r.stalled()), skips: r.topicSkips()},
		poison: &poisonHandler{
			opts: o, metrics: m, skips: newRowSkips(nil),
			onFailed:  func(_, _, _ string) { r.note("failed") },
			onSkipped: func(string) { r.note("excused") },
			onDropped: func(*poison.Poison) { r.note("listed") },
		},
	}

	if r.has("known") {
		s.knownPoison = &knownPoison{poison: &poison.Poison{GTID: trialGTID.String()}}
	}
	if r.has("row-skipped") {
		s.poison.skips = newRowSkips([]checkpoint.Skip{{Position: trialRow, Table: "app.o"}})
	}
	if r.has("exactly-once") {
		s.committer = new(committer)
	}
	return s
}

func (r *rowTrial) policy() poison.Policy {
	policy := poison.Policy{Topic: "dead"}
	switch {
	case r.has("skip"):
		policy.Action = poison.Skip
	case r.has("dead_letter"):
		policy.Action = poison.DeadLetter
	}
	return policy
}

func (r *rowTrial) stalled() *checkpoint.Stalled {
	if r.has("first") {
		return nil
	}
	stalled := &checkpoint.Stalled{Through: readThrough(20)}
	if r.has("waiting") {
		stalled.Waiting = []checkpoint.WaitingTopics{{Topics: []string{"orders"}}}
	}
	return stalled
}

func (r *rowTrial) topicSkips() topicSkips {
	skip := checkpoint.TopicSkip{Topic: "orders", Through: readThrough(20), DeadLetter: r.has("lettered")}
	switch {
	case r.has("unskipped"):
		return topicSkips{}
	case r.has("spared"):
		skip.Listed = skip.Through
	case r.has("other-dropped"):
		skip.Topic = "other"
	}
	return topicSkips{stored: []checkpoint.TopicSkip{skip}, sink: digitSink{}}
}

func (r *rowTrial) permit() *permit.Cursor {
	insert := permit.Insert{
		Table: "app.o", GTID: trialGTID.String(), Reason: router.ReasonNullKey,
	}
	if r.has("misfit") {
		insert.Reason = router.ReasonSchemaMismatch
	} else if r.has("large") {
		insert.Reason = poison.TooLarge
	}

	row, version := permit.Row{Insert: insert, State: permit.Corrected}, permit.TableVersion{}
	switch {
	case r.has("uncounted"):
		return nil
	case r.has("corrected"):
		version.Record = &router.Record{Topic: "orders"}
	case r.has("moved"):
		version.Record = &router.Record{Topic: "other"}
	default:
		row.State = permit.Gone
	}

	read := func(context.Context, permit.Rows) ([]permit.TableVersion, error) {
		return []permit.TableVersion{version}, nil
	}
	return permit.NewCursor(&permit.Permit{Rows: permit.Rows{row}}, read)
}
