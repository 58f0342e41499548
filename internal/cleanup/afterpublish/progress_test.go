package afterpublish

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/table/outbox"
)

const server = "3e11fa47-71ca-11e1-9e33-c80aa9429562:"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func set(intervals string) *gtid.Set { return must(gtid.ParseSet(server + intervals)) }

func options(rules ...outbox.Rule) *Options {
	return &Options{
		Rules: rules, RowLimit: 1 << 20, Metrics: NewMetrics(nil), Logger: slog.New(slog.DiscardHandler),
		Process: func() cleanup.ProcessFacts { return cleanup.CommandFacts(cleanup.OpenLosses(nil)) },
	}
}

// save returns the checkpoint that a session would store at a position.
func save(m *Marker, position *gtid.Set) *checkpoint.Checkpoint {
	defer m.Stored(position)
	return &checkpoint.Checkpoint{GTIDSet: position, Marking: must(m.State(position, nil))}
}

// expectOutcomes checks rows, each written as number#row=outcome, against all spans.
func expectOutcomes(t *testing.T, m *Marker, rows string) {
	t.Helper()
	for entry := range strings.FieldsSeq(rows) {
		position, want, _ := strings.Cut(entry, "=")
		id, n, _ := poison.ParsePosition(server + position)
		var got []string
		for _, s := range m.progress.Segments {
			if failure, due := s.rowOutcome(id, n); due {
				got = append(got, cmp.Or(failure, "published"))
			}
		}
		if got := cmp.Or(strings.Join(got, "+"), "untouched"); got != want {
			t.Errorf("row %s is %s, want %s", position, got, want)
		}
	}
}

func TestLedgerAcrossRestart(t *testing.T) {
	begun := []checkpoint.Begun{{GTID: server + "21", Rows: 2}}
	for name, c := range map[string]struct {
		position string
		begun    []checkpoint.Begun
		rules    []outbox.Rule
		want     string
	}{
		"same position": {position: "1-20", want: "10#0=untouched 15#0=bad 15#1=published 21#1=published 31#0=untouched"},
		"moved forward": {position: "1-25", want: "15#0=bad 20#0=published 21#0=untouched 25#0=untouched 26#0=published"},
		"moved back":    {position: "1-12", want: "12#0=published 15#0=published"},
		"partial":       {position: "1-20", begun: begun, want: "21#0=published 21#1=bad 21#2=published"},
		"partial with new rules": {
			position: "1-20", begun: begun, rules: []outbox.Rule{{Table: catalog.TableName{Schema: "a", Name: "b"}}},
			want: "21#0=published 21#1=bad 21#2=published",
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := must(New(options(), &checkpoint.Checkpoint{GTIDSet: set("1-10")}))
			m.RecordFailure(server+"15#0", "bad", "bad")
			m.RecordFailure(server+"21#1", "bad", "bad")
			stored := save(m, set("1-20"))
			stored.GTIDSet, stored.Begun = set(c.position), c.begun
			m = must(New(options(c.rules...), stored))
			save(m, set("1-30"))
			expectOutcomes(t, m, c.want)
		})
	}
}

func TestOnlyStoredRowsOfTheServersHistoryAreDue(t *testing.T) {
	m := must(New(options(), &checkpoint.Checkpoint{GTIDSet: set("1-10")}))
	m.Connected(mysqlconn.Login{}, set("11-12"))
	m.RecordFailure(server+"20#0", "bad", "bad")
	must(m.State(set("1-20"), nil))
	expectOutcomes(t, m, "13#0=untouched")
	m.Stored(set("1-20"))
	m.ForgetTransactions(set("19-20"))
	expectOutcomes(t, m, "12#0=untouched 13#0=published 19#0=untouched")
	save(m, set("1-20"))
	expectOutcomes(t, m, "20#0=published")
}

func TestTooManyFailuresAreBoundedAndNeverPublished(t *testing.T) {
	m := must(New(options(), &checkpoint.Checkpoint{GTIDSet: set("1")}))
	for n := 1; n <= 2*maxFailures; n++ {
		m.RecordFailure(fmt.Sprintf("%s%d#0", server, 3*n), "bad", "bad: why")
	}
	stored := save(m, set("1-400000"))
	if size := len(stored.Marking); size > 256<<10 {
		t.Errorf("the ledger has %d bytes", size)
	}
	if !m.HasFailureBacklog() {
		t.Error("publishing does not wait for a working marker")
	}
	if m.followerTask.recordFailure(errors.New("denied")); m.HasFailureBacklog() {
		t.Error("publishing waits for a failing marker")
	}
	expectOutcomes(t, must(New(options(), stored)),
		"4#0=published 150000#0=bad 150003#0=untouched 300000#0=untouched 300001#0=published")
}

// Under a delay they stay for a day, and compressing many takes longer than publishing a second's rows.
func TestUnchangedFailuresAreEncodedOnce(t *testing.T) {
	m := must(New(options(), &checkpoint.Checkpoint{GTIDSet: set("1-10")}))
	for n := range 1000 {
		m.RecordFailure(fmt.Sprintf("%s11#%d", server, n), "too_large", "too large")
	}
	save(m, set("1-11"))
	if allocations := testing.AllocsPerRun(5, func() { save(m, set("1-12")) }); allocations >= 1000 {
		t.Errorf("a save makes %.0f allocations, so it handles each failure", allocations)
	}
	m.RecordFailure(server+"13#0", "refused", "new")
	expectOutcomes(t, must(New(options(), save(m, set("1-13")))), "11#999=too_large 12#0=published 13#0=refused")
}

func TestASpanLearnsOnlyTheColumnsOfItsOwnStart(t *testing.T) {
	for name, c := range map[string]struct{ start, learned, want string }{
		"at its start":         {"1-10", `["new"]`, `["new"]`},
		"after rows that wait": {"1-20", `["new"]`, `["old"]`},
		"none":                 {"1-10", "", `["old"]`},
	} {
		m := must(New(options(), &checkpoint.Checkpoint{GTIDSet: set("1-10"), Columns: []byte(`["old"]`)}))
		m.LearnColumns(set(c.start), []byte(c.learned))

		restarted := must(New(options(), save(m, set("1-30"))))
		if got := string(restarted.progress.openSegment().Columns); got != c.want {
			t.Errorf("%s: the follower starts with %s, want %s", name, got, c.want)
		}
	}
}
