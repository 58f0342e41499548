package fix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
)

// world is a relay, its source and an operator who agrees to every plan.
type world struct {
	Source // nil; for the methods that a test does not need
	deploy

	position string // of the relay
	config   config.Config
	stored   checkpoint.Checkpoint
	// halts are those that the relay meets, in turn. A skip passes one.
	halts   []halt
	stall   *status.Stall // may be nil
	waiting []string      // the ids that its skip lists
	// rows are what a comparison finds, and logged what it finds besides if it reads the binlog. A repair delivers
	// the missing and different ones.
	rows, logged []verify.Finding
	totals       verify.Report // what each comparison says, apart from its counts
	gaps         []verify.UnverifiedTable
	pending      []string          // for TablesWithLeftovers, until rows are marked
	warnings     []problem.Problem // that the relay lists too
	selects      bool              // a comparison has only the rows that it names
	denies       bool              // the operator answers no
	afterRepair  func()            // may be nil

	rounds []verify.RemainingRows // what CompareLeftovers lists, in turn; each ends once it is given up

	did  []string // the changes, in order
	said strings.Builder
}

type halt struct {
	status.Halt

	code     problem.Code
	inFlight int
}

func poisonAt(id string) halt {
	return halt{
		GTID: "g", Position: "g#" + id, Table: "app.o", ID: id, code: problem.PoisonRow,
	}
}

func row(id string, status verify.Status) verify.Finding {
	return verify.Finding{Table: "app.o", ID: id, Status: status}
}

// relayed returns a row that the relay has published itself.
func relayed(id string) verify.Finding {
	return verify.Finding{Table: "app.o", ID: id, Status: verify.Delivered, PublishedByRelay: true}
}

func listOf(ids ...string) (list rowlist.List) {
	for _, id := range ids {
		list = list.WithAtMost(rowlist.MaxRows, []rowlist.Entry{{Table: "app.o", ID: id, Rows: 1}}, time.Now())
	}
	return list
}

func (w *world) note(format string, args ...any) { w.did = append(w.did, fmt.Sprintf(format, args...)) }

// outcome is what a test expects of a run.
type outcome struct {
	did    string
	closed bool
	says   string
}

// expect runs fix. A request with the ID "first" gets that of the first problem.
func (w *world) expect(t *testing.T, q Request, want outcome) {
	t.Helper()
	w.did = nil
	w.said.Reset()
	if st, _ := w.Status(); q.ID == "first" {
		q.ID = st.Problems[0].ID
	}
	var got Outcome
	var err error
	synctest.Test(t, func(t *testing.T) {
		job := Job{Request: q, Config: &w.config, Relay: w, Source: w, Operator: w, CompleteCommand: strings.Clone}
		got, err = job.Run(t.Context())
	})
	did, closed := strings.Join(w.did, ", "), got.Found && !got.Remains
	if err != nil || did != want.did || closed != want.closed || !strings.Contains(w.said.String(), want.says) {
		t.Errorf("it did %q (closed: %t, error: %v), want %+v; it said:\n%s", did, closed, err, want, &w.said)
	}
}

func (w *world) Status() (*status.Status, error) {
	st := &status.Status{Role: status.RoleActive, Ready: true, CaughtUp: true}
	st.Checkpoint.SavedAt, st.Checkpoint.GTIDSet = time.Now(), w.position
	found := append(stored.Problems(&w.stored), w.warnings...)
	for _, l := range w.stored.Losses {
		st.PossibleLosses = append(st.PossibleLosses, status.DescribeLoss(l, nil))
	}
	if len(w.halts) > 0 {
		h := w.halts[0]
		st.Halt, st.Ready = &h.Halt, false
		st.Sink.InFlightRecords = h.inFlight
		found = append(found, problem.Problem{Code: h.code, Subject: h.Position, Blocks: true})
	}
	if st.Stall = w.stall; st.Stall != nil {
		rows := problem.Rows{Count: int64(len(w.counted))}
		found = append(found, problem.Problem{Code: problem.TopicStalled, Topic: "oders", Rows: rows, Blocks: true})
	}
	st.Problems = problem.List("", found)
	return st, nil
}

func (w *world) Skip(position string) error {
	w.note("skip %s", position)
	h := w.halts[0]
	w.halts = w.halts[1:]
	if h.Loss != "" {
		w.addLoss(loss.Reason(h.Loss))
	} else {
		w.stored.Skipped = w.stored.Skipped.WithAtMost(rowlist.MaxRows, []rowlist.Entry{
			{Table: h.Table, ID: h.ID, Rows: 1},
		}, time.Now())
	}
	return nil
}

func (w *world) addLoss(reason loss.Reason) {
	w.stored.Losses = w.stored.Losses.Add(loss.Loss{Reason: reason, From: time.Now().Add(-time.Hour)}, time.Now())
}

func (w *world) Retry(position string) error {
	w.note("retry %s", position)
	return nil
}

func (w *world) Dismiss(_ context.Context, id string) error {
	if !stored.Dismiss(&w.stored, id) {
		return fmt.Errorf("nothing was dismissed for the id %q", id)
	}
	w.note("dismiss")
	return nil
}

func (w *world) WithLock(_ context.Context, work func() error) error { return work() }

func (w *world) Checkpoint(context.Context) (*checkpoint.Checkpoint, error) {
	return new(w.stored), nil
}

func (w *world) Executed(context.Context) (*gtid.Set, error) { return nil, errors.New("unknown") }

func (w *world) DeadLetterTopics(context.Context) ([]string, error) { return nil, nil }

func (w *world) TablesWithLeftovers(context.Context, time.Duration) ([]string, error) {
	return w.pending, nil
}

func rowWithID(id string) *outboxread.Row {
	row := new(outboxread.Row)
	column := event.Column{Name: "id", Type: event.ColumnVarchar, Meta: 40, Collation: 255}
	row.Table = &event.Table{Schema: "app", Name: "o", Columns: []event.Column{column}}
	row.Cells = []event.Cell{{State: event.CellValue, Raw: []byte(id)}}
	return row
}

func (w *world) Compare(_ context.Context, q verify.Request) (Comparison, error) {
	c := &comparison{w: w, request: q, totals: w.totals}
	c.totals.Counts = map[verify.Status]int64{}
	add := func(rows []verify.Finding) {
		for i := range rows {
			if w.selects && !q.MatchesIDs(rowWithID(rows[i].ID)) {
				continue
			}
			if q.Halted.GTID == "" || rows[i].ID == w.halts[0].ID {
				c.rows = append(c.rows, &rows[i])
				c.totals.Rows++
				c.totals.Counts[rows[i].Status]++
			}
		}
	}
	add(w.rows)
	if q.From == verify.FromTable {
		c.totals.BinlogSince = time.Time{}
	} else {
		add(w.logged)
	}
	if c.totals.Rows < q.IDs.Count() {
		c.totals.IncompleteReasons = []string{"ids match no row"}
	}
	c.totals.Repairable = c.totals.Counts[verify.Missing] + c.totals.Counts[verify.Different]
	return c, nil
}

func (w *world) Say(text string)                       { fmt.Fprintln(&w.said, text) }
func (w *world) ShowProblem(p problem.Problem)         { fmt.Fprintln(&w.said, p.What) }
func (w *world) ShowSteps(steps problem.Steps)         { fmt.Fprintln(&w.said, steps.Line()) }
func (w *world) Confirm(context.Context) (bool, error) { return true, nil }
func (w *world) ShowProgress(string) func()            { return func() {} }

func (w *world) AnswersNo(_ context.Context, note, question string) bool {
	fmt.Fprintln(&w.said, note, question)
	return w.denies
}

func (w *world) Report(r Result, _ error) error {
	if r.GaveUp {
		w.note("gave up")
	}
	return nil
}

type comparison struct {
	Comparison // nil

	w       *world
	request verify.Request
	rows    []*verify.Finding
	totals  verify.Report
}

func (c *comparison) Totals() *verify.Report { return &c.totals }
func (c *comparison) UnverifiedTables(context.Context) ([]verify.UnverifiedTable, error) {
	return c.w.gaps, nil
}
func (c *comparison) CheckRepair() error                           { return nil }
func (c *comparison) CountRepairKeys(context.Context) (int, error) { return 1, nil }
func (c *comparison) MarkableCount() int64                         { return int64(len(c.w.pending)) }
func (c *comparison) Close()                                       {}

func (c *comparison) MarkDelivered(context.Context) (int64, error) {
	c.w.note("mark")
	c.w.pending = nil
	return 1, nil
}

func (c *comparison) Each(_ context.Context, visit func(verify.Finding) error) error {
	for _, f := range c.rows {
		if !slices.Contains(c.request.ListedStatuses, f.Status) {
			continue
		}
		if err := visit(*f); err != nil {
			return err
		}
	}
	return nil
}

func (c *comparison) Repair(context.Context) (repaired int64, _ error) {
	for _, f := range c.rows {
		if f.Status == verify.Missing || f.Status == verify.Different {
			f.Status = verify.Delivered
			c.w.note("publish %s", f.ID)
			repaired++
		}
	}
	if after := c.w.afterRepair; after != nil {
		c.w.afterRepair = nil
		after()
	}
	return repaired, nil
}
