package e2e_test

import (
	"cmp"
	"context"
	"database/sql"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	randomTableCount = flag.Int("random-tables", 14, "number of tables on each server in TestRandomTables")
	randomTableSeed  = flag.Uint64("random-table-seed", 1, "seed of TestRandomTables")
)

const (
	tablesAtOnce = 8
	// tableLinger keeps rows in flight for long enough to change them.
	tableLinger = 150 * time.Millisecond
)

// tableUsage is a mode and what happens to published rows.
type tableUsage struct{ mode, action, retention string }

var tableUsages = []tableUsage{
	{"poll", "mark", ""}, {"poll", "mark", "1s"}, {"poll", "delete", ""},
	{"binlog", "none", ""}, {"binlog", "mark", ""}, {"binlog", "mark", "1s"}, {"binlog", "delete", ""},
}

// tableField is what the tables of one server share.
type tableField struct {
	db                           *sql.DB
	binary, url, database, topic string
	brokers                      []string
	producer                     sarama.SyncProducer
	published                    sync.Map // of payloads

	mu     sync.Mutex
	counts map[string]int
}

func (f *tableField) count(what string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.counts[what]++
}

// TestRandomTables runs init, check and the relay on random tables, and changes rows in flight. A table is refused with
// its cause, or each row ends published, deliberately left or reported. None is deleted or marked unpublished. To
// repeat one table, pass the same flags and its name to -run.
//
//tier:slow
func TestRandomTables(t *testing.T) {
	t.Parallel()
	for stream, flavor := range []sandbox.Flavor{"8.4", sandbox.MySQL57, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			f := newTableField(t, flavor.Shared(t))
			var running sync.WaitGroup
			slots := make(chan struct{}, tablesAtOnce)
			for i := range *randomTableCount {
				slots <- struct{}{}
				running.Go(func() {
					defer func() { <-slots }()
					t.Run(fmt.Sprint(i), func(t *testing.T) {
						r := rand.New(rand.NewPCG(*randomTableSeed, uint64(stream<<32+i)))
						trial := &tableTrial{T: t, field: f, table: newRandomTable(r, fmt.Sprint("outbox", i))}
						trial.tableUsage = tableUsages[i%len(tableUsages)]
						f.count("tables")
						f.count("tables " + trial.run())
					})
				})
			}
			running.Wait()
			for _, what := range slices.Sorted(maps.Keys(f.counts)) {
				t.Logf("%5d %s", f.counts[what], what)
			}
			if all := f.counts["tables"]; all >= len(tableUsages) && f.counts["tables relayed"] < all/3 {
				t.Errorf("too few tables were relayed to prove anything")
			}
		})
	}
}

func newTableField(t *testing.T, server *sandbox.MySQL) *tableField {
	kafka := sandbox.SharedKafka(t)
	f := &tableField{
		database: server.NewDatabase(t), topic: kafka.NewTopic(t, 1, nil), brokers: kafka.Addrs(), counts: map[string]int{},
	}
	f.db, f.url = server.DB(t, f.database), "mysql://relay:relay@"+server.Addr()
	sandbox.Require(t, server.Exec(testContext(t), "GRANT INSERT, UPDATE, DELETE ON "+f.database+".* TO relay"))
	var err error
	f.binary, err = sandbox.Relay(testContext(t), sandbox.Build{})
	sandbox.Require(t, err)
	f.producer, err = sarama.NewSyncProducer(f.brokers, nil)
	sandbox.Require(t, err)
	t.Cleanup(func() { f.producer.Close() })
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		options := relaytest.ConsumeOptions{Brokers: f.brokers, Topics: []string{f.topic}, Follow: true}
		err := relaytest.Consume(t.Context(), options, func(m relaytest.Message) error {
			f.published.Store(string(m.Value), true)
			return nil
		})
		if t.Context().Err() == nil {
			t.Errorf("the consumer ended: %v", err)
		}
	}()
	return f
}

// trialRow is what the application last wrote to a row.
type trialRow struct {
	n, version int
	state      rowState
	due        bool // the relay is to publish this version
}

// tableTrial is the test of one table.
type tableTrial struct {
	*testing.T
	tableUsage
	field *tableField
	table *randomTable
	ctx   context.Context
	dir   string

	rows      []*trialRow
	inserted  []string // the payloads that the binlog has
	existing  int      // how many rows were there before init
	snapshot  bool
	takesOver bool     // init chose a snapshot of the unsent rows
	asPrinted bool     // init succeeded, and the user changed neither its start nor its action
	story     []string // for the report of a failure
}

// run returns what became of the table.
func (t *tableTrial) run() string {
	t.ctx, t.dir = testContext(t.T), t.TempDir()
	defer func() {
		if t.Failed() {
			t.Logf("%+v\n%s", t.tableUsage, strings.Join(t.story, "\n"))
		}
		t.field.db.Exec(fmt.Sprintf("DROP TABLE IF EXISTS %s, %[1]s_kept", t.table.name))
	}()
	for _, statement := range t.table.definition() {
		t.exec(statement)
	}
	for range t.table.IntN(6) {
		t.insert(oneOf(t.table.Rand, rowPending, rowPending, rowPending, rowSent, rowSent, rowCancelled, rowOdd))
	}
	config, ok := t.configure()
	if !ok {
		return "refused by init"
	}
	if out := t.command(config, "check"); out.Code != 0 {
		t.wantCause(out, `(?m)^ *failed .*`+t.table.name+`.{20}`)
		if t.asPrinted {
			t.Error("check refuses what init printed")
		}
		return "refused by check"
	}
	for _, row := range t.rows {
		row.due = t.snapshot || (t.mode == "poll" || t.takesOver) && row.due
	}
	t.inserted, t.existing = nil, len(t.rows)
	r, err := e2e.StartWithConfig(t.field.binary, t.dir, config)
	sandbox.Require(t, err)
	defer func() {
		r.Kill()
		t.story = append(t.story, r.LogTail(15))
	}()
	t.await(r, "the start", func(s status.Status) bool { return s.Ready && s.Snapshot == nil || t.troubled(s) })
	t.changeRows()
	last := t.insert(rowPending)
	status := t.await(r, "the last row", func(s status.Status) bool { return t.troubled(s) || t.settled(r, last) })
	stop(t.T, r)
	sandbox.Require(t, r.Check())
	t.judge(config, t.troubled(status))
	if t.troubled(status) {
		return "reported by the relay"
	}
	return "relayed"
}

func (t *tableTrial) exec(statement string) (changed bool) {
	t.Helper()
	result, err := t.field.db.ExecContext(t.ctx, statement)
	for err != nil && strings.Contains(err.Error(), "Deadlock") { // an application retries
		result, err = t.field.db.ExecContext(t.ctx, statement)
	}
	t.story = append(t.story, time.Now().Format("05.000 ")+statement)
	sandbox.Require(t, err)
	n, _ := result.RowsAffected()
	return n > 0
}

func (t *tableTrial) command(config string, args ...string) e2e.Output {
	t.Helper()
	out, err := e2e.CommandWithConfig(t.ctx, t.field.binary, t.dir, config, args...)
	sandbox.Require(t, err)
	t.story = append(t.story, fmt.Sprintf("%s: exit %d", args[0], out.Code))
	t.story = append(t.story, regexp.MustCompile(`(?m)^ *(failed|warning|not ready|outbox-relay:).*`).
		FindAllString(out.Stdout+out.Stderr, -1)...)
	return out
}

func (t *tableTrial) wantCause(out e2e.Output, pattern string) {
	t.Helper()
	cause := regexp.MustCompile(pattern + ".*").FindString(out.Stdout + out.Stderr)
	if t.Log(t.tableUsage, cause); out.Code != 1 || cause == "" {
		t.Errorf("refused without a cause: %+v", out)
	}
}

func (t *tableTrial) payload(row *trialRow) string {
	return fmt.Sprintf(`["%s-%d-%d"]`, t.table.name, row.n, row.version)
}

func (t *tableTrial) inKafka(payload string) bool {
	_, found := t.field.published.Load(payload)
	return found
}

// insert writes a new row. It is pending if the table cannot show the state.
func (t *tableTrial) insert(state rowState) *trialRow {
	if !t.table.supports(state) {
		state = rowPending
	}
	row := &trialRow{n: len(t.rows), state: state}
	t.rows = append(t.rows, row)
	t.write(row)
	return row
}

func (t *tableTrial) write(row *trialRow) {
	key := t.table.key(row.n)
	if key != "" {
		key += ", "
	}
	t.exec(fmt.Sprintf("INSERT INTO %s SET %sn = %d, topic = '%s', aggregate_id = 'k%d', payload = '%s'%s",
		t.table.name, key, row.n, t.field.topic, row.n%3, t.payload(row), t.table.assignments(row.state)))
	row.due = row.state == rowPending || row.state == rowOdd
	t.inserted = append(t.inserted, t.payload(row))
}

// configure runs init and edits its output as a user would. It returns false if the user gives up.
func (t *tableTrial) configure() (_ string, ok bool) {
	type section = map[string]any
	propose := func(mode string) (file section, out e2e.Output) {
		base := fmt.Sprintf(`{name: %s_%s, source: {address: %q, mode: %s, heartbeat: 1s}, http: {address: "127.0.0.1:0"},
kafka: {brokers: [%s], linger: %s}, checkpoint: {path: %s/checkpoint, interval: 50ms}}`,
			t.field.database, t.table.name, t.field.url, mode, t.field.brokers[0], tableLinger, t.dir)
		out = t.command(base, "init", t.field.database+"."+t.table.name)
		sandbox.Require(t, yaml.Unmarshal([]byte(out.Stdout), &file))
		if out.Code != 0 {
			out.Stderr = unwrapped(out.Stderr)
			t.wantCause(out, `not ready: table \S+`+t.table.name+`: .{20}`)
		}
		if file == nil {
			t.FailNow()
		}
		return file, out
	}
	ruleOf := func(file section) section { return file["tables"].([]any)[0].(section) }
	file, out := propose(t.mode)
	rule, source := ruleOf(file), file["source"].(section)
	t.takesOver = source["start"] == "snapshot"
	rule["topic"] = t.field.topic // or check would review the topics of all other tests
	if t.mode == "binlog" && t.action != "none" {
		var polled section
		polled, out = propose("poll") // to learn the columns
		rule["after_publish"] = ruleOf(polled)["after_publish"]
	}
	if out.Code != 0 && t.table.IntN(4) == 0 {
		return "", false
	}
	if after, writes := rule["after_publish"].(section); writes {
		if strings.Contains(out.Stdout, "CHOOSE") {
			literal := func(state rowState) string { return strings.Trim(t.table.statuses[state], "'") }
			after["values"] = section{"pending": literal(rowPending), "published": literal(rowSent)}
		} else if out.Code != 0 && t.table.sentAt != "" {
			return "", false // only an ALTER would tell the sent rows from the others
		}
		after["action"], after["retention"] = t.action, cmp.Or(t.retention, "0s")
		if (t.action == "delete" || t.retention != "") && t.table.IntN(4) == 0 {
			t.exec(fmt.Sprintf("CREATE TABLE %s_kept LIKE %[1]s", t.table.name))
			after["archive"] = "{schema}.{table}_kept"
		}
	}
	if t.action == "delete" || t.retention != "" {
		file["audit"] = section{"enabled": false} // deleting would wait for it
	}
	if source["password"] = "relay"; t.mode == "poll" {
		source["poll"] = section{"interval": "50ms"}
	} else if t.snapshot = t.table.IntN(3) == 0; t.snapshot {
		source["start"] = "snapshot"
		delete(rule, "snapshot") // all rows
	}
	t.asPrinted = out.Code == 0 && !t.snapshot && t.retention == "" && t.action != "delete"
	text, err := yaml.Marshal(file)
	sandbox.Require(t, err)
	t.story = append(t.story, string(text))
	return string(text), true
}

// changeRows inserts rows, and changes most of them while the relay is likely to have them in flight.
func (t *tableTrial) changeRows() {
	for range 6 {
		t.insert(oneOf(t.table.Rand, rowPending, rowPending, rowPending, rowPending, rowPending, rowPending, rowOdd))
	}
	for _, row := range t.rows[t.existing:] {
		time.Sleep(time.Duration(t.table.Int64N(int64(tableLinger / 2)))) // spreads the changes; any timing must pass
		update := func(set string) bool {
			return t.exec(fmt.Sprintf("UPDATE %s SET touched = touched + 1%s WHERE n = %d", t.table.name, set, row.n))
		}
		next := trialRow{n: row.n, version: 1, state: rowPending, due: t.mode == "poll"}
		switch change := t.table.IntN(6); {
		case change <= 1: // an upsert
			if update(", payload = '" + t.payload(&next) + "'" + t.table.assignments(rowPending)) {
				*row = next
			}
		case change == 2: // the key is used again
			t.exec(fmt.Sprintf("DELETE FROM %s WHERE n = %d", t.table.name, row.n))
			*row = next
			t.write(row)
		case change == 3 && t.table.supports(rowCancelled):
			if update(t.table.assignments(rowCancelled)) {
				row.state, row.due = rowCancelled, false
			}
		case change == 4:
			update("")
		}
	}
}

// troubled reports whether the relay says that it cannot finish rows. Only a trigger gives it a reason.
func (t *tableTrial) troubled(s status.Status) bool {
	names := func(text string) bool {
		return strings.Contains(text, t.table.name) && !strings.Contains(text, "INDEX")
	}
	failing := !s.Ready && s.Cause == status.CauseSource && s.LastError != ""
	return s.Halted != "" || t.table.resists && (failing || slices.ContainsFunc(s.Warnings, names))
}

func (t *tableTrial) await(r *e2e.Relay, what string, ok func(status.Status) bool) status.Status {
	t.Helper()
	for {
		s, err := r.Status(t.ctx)
		if err == nil && ok(s) {
			return s
		}
		if deadline, _ := t.ctx.Deadline(); !r.Running() || time.Until(deadline) < 20*time.Second {
			t.Fatalf("waiting for %s: %v\nstatus: %+v\nlooks sent: %v", what, err, s, t.remaining())
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// remaining returns the rows in the table, and whether each looks sent.
func (t *tableTrial) remaining() map[int]bool {
	rows, err := t.field.db.QueryContext(t.ctx, "SELECT n, "+t.table.looksSent()+" FROM "+t.table.name)
	sandbox.Require(t, err)
	defer rows.Close()
	sent := map[int]bool{}
	for rows.Next() {
		n, is := 0, false
		sandbox.Require(t, rows.Scan(&n, &is))
		sent[n] = is
	}
	sandbox.Require(t, rows.Err())
	return sent
}

// settled reports whether Kafka has the rows that it must get, and the action has reached the last one.
func (t *tableTrial) settled(r *e2e.Relay, last *trialRow) bool {
	for _, row := range t.rows {
		// Retention may delete a sent row before a snapshot reads it.
		if row.due && row.state != rowSent && (row.state != rowOdd || t.mode == "binlog") && !t.inKafka(t.payload(row)) {
			return false
		}
	}
	if t.table.resists && strings.Contains(r.Log(), "keeping a published row that cannot be deleted") {
		return true
	}
	sent, present := t.remaining()[last.n]
	return t.action == "none" || !present || sent && t.action == "mark" && t.retention == ""
}

// flush returns when the consumer has read all that the relay published.
func (t *tableTrial) flush() {
	payload := "end of " + t.table.name
	_, _, err := t.field.producer.SendMessage(&sarama.ProducerMessage{
		Topic: t.field.topic, Value: sarama.StringEncoder(payload),
	})
	sandbox.Require(t, err)
	sandbox.Require(t, sandbox.Poll(t.ctx, func() (bool, error) { return t.inKafka(payload), nil }))
}

// judge accounts for every row.
func (t *tableTrial) judge(config string, troubled bool) {
	t.flush()
	remaining := t.remaining()
	reported := sync.OnceValue(func() bool {
		return troubled || strings.Contains(t.command(config, "check").Stdout, "neither pending nor finished")
	})
	for _, payload := range t.inserted {
		if t.mode == "binlog" && !t.inKafka(payload) && !troubled {
			t.Errorf("the insert of %s was not published", payload)
		}
	}
	for _, row := range t.rows {
		looksSent, present := remaining[row.n]
		switch published := t.inKafka(t.payload(row)); {
		case published && row.n < t.existing && !row.due:
			t.Errorf("row %+v was published, but was to be left", *row)
		case published:
			if t.field.count("rows published"); row.version > 0 && t.inKafka(t.payload(&trialRow{n: row.n})) {
				t.field.count("rows published again after a change")
			}
		case row.state == rowSent:
			t.field.count("rows left")
		case !present:
			t.Errorf("row %+v was deleted unpublished", *row)
		case looksSent && !t.table.bornSent:
			t.Errorf("row %+v was marked unpublished", *row)
		case !row.due:
			t.field.count("rows left")
		case reported():
			t.field.count("rows reported")
		default:
			t.Errorf("row %+v is neither published nor reported", *row)
		}
	}
}
