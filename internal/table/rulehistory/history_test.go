package rulehistory

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

const server = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

// minute returns the time at which transaction n commits row n.
func minute(n int) time.Time {
	return time.UnixMilli(1_800_000_000_123).Add(time.Duration(n) * time.Minute)
}

type serial uint64

func (s serial) Integer(string) uint64 { return uint64(s) }
func (serial) MarkedMillis() int64     { return 0 }

func selected(n int) *Row { return &Row{WrittenMillis: minute(n).UnixMilli(), Values: serial(n)} }

func logged(n int) *Row {
	row := selected(n)
	row.FromBinlog = true
	row.Transaction, _ = gtid.Parse(fmt.Sprint(server, ":", n))
	return row
}

// relay keeps a history as the sessions of a relay do.
type relay struct {
	checkpoint.Checkpoint

	t        *testing.T
	recorder *Recorder
	audited  time.Time
	snapshot bool
}

// claim begins a session in minute now, after a transaction, with one rule.
func (r *relay) claim(now, transaction int, table, topic string) {
	o := &Options{
		Rules:     Rules{{Table: table, Settings: fmt.Appendf(nil, `{"Topic":%q}`, topic)}},
		Snapshots: func(string, bool) bool { return r.snapshot },
		Audited:   func(json.RawMessage) time.Time { return r.audited },
		Contents: func(context.Context, []string) map[string]Content {
			return map[string]Content{table: {Column: "id", Last: uint64(now)}}
		},
	}
	r.GTIDSet, _ = gtid.ParseSet(fmt.Sprint(server, ":1-", transaction))
	r.Last = &checkpoint.Last{CommitMicros: minute(transaction).UnixMicro()}
	r.RuleHistory = o.Continue(r.t.Context(), &r.Checkpoint, minute(now))
	r.recorder = o.NewRecorder(&r.Checkpoint)
	r.Tables, r.Time = []string{table}, minute(now)
	r.save()
}

func (r *relay) save() { r.RuleHistory = r.recorder.State(&r.Checkpoint) }

func (r *relay) expect(row *Row, era Coverage, due PeriodSet) {
	r.t.Helper()
	got := Decode(r.RuleHistory).Table(router.TableName{Schema: "a", Name: "b"}).Locate(row)
	if got.Coverage != era || got.ExpectedPeriods != due {
		r.t.Errorf("era %d and periods %b, want %d and %b", got.Coverage, got.ExpectedPeriods, era, due)
	}
}

func TestABacklogBelongsToTheNewRules(t *testing.T) {
	t.Parallel()
	r := relay{t: t}
	r.claim(10, 10, "a.b", "old")
	r.claim(30, 20, "a.b", "new")
	r.expect(logged(20), Recorded, 0b01)
	r.expect(logged(21), Recorded, 0b10)
	r.expect(selected(20), Recorded, 0b01)
	r.expect(selected(21), Recorded, 0b11)
	r.expect(selected(31), Recorded, 0b10)
}

func TestOnlyRowsBeforeTheFirstPositionAreBeforeTheStart(t *testing.T) {
	t.Parallel()
	r := relay{t: t}
	r.claim(20, 10, "a.b", "topic")
	r.recorder.Published(minute(11).UnixMicro())
	r.save()
	r.expect(logged(10), BeforeStart, 1)
	r.expect(logged(11), Recorded, 1)
	r.expect(selected(10), BeforeStart, 1)
	r.expect(selected(12), Recorded, 1)
	r.expect(&Row{Values: serial(12)}, AroundStart, 1)
	r.expect(&Row{WrittenMillis: minute(1).UnixMilli(), Values: serial(21)}, Recorded, 1)
	reused := logged(5)
	reused.WrittenMillis = minute(30).UnixMilli()
	r.expect(reused, Recorded, 1)

	r.claim(40, 5, "a.b", "topic") // a rewind
	r.expect(logged(6), Recorded, 1)
}

func TestASnapshotCoversTheRowsThatExist(t *testing.T) {
	t.Parallel()
	r := relay{t: t, snapshot: true}
	r.claim(10, 10, "a.other", "topic")
	r.claim(20, 20, "a.b", "topic")
	r.expect(selected(5), Recorded, 0b10)
	r.expect(logged(5), BeforeSnapshot, 0b10)
}

func TestATableThatComesBackKeepsItsEarlierRows(t *testing.T) {
	t.Parallel()
	r := relay{t: t}
	r.claim(10, 10, "a.b", "topic")
	r.claim(20, 20, "a.other", "topic")
	r.expect(logged(25), Recorded, 0)
	r.claim(30, 30, "a.b", "topic")
	r.expect(logged(15), Recorded, 0b001)
	r.expect(logged(25), BeforeStart, 0b100)
}

func TestAnAbsentOrDamagedHistoryIsNoFirstStart(t *testing.T) {
	t.Parallel()
	for _, kept := range []int{0, 1, 100} {
		r := relay{t: t}
		r.claim(10, 10, "a.b", "topic")
		r.RuleHistory = r.RuleHistory[:kept]
		r.claim(20, 20, "a.b", "topic")
		r.expect(logged(15), BeforeHistory, 1)
		r.expect(logged(21), Recorded, 1)
	}
}

func TestRowsBeforeAMoveAreInTheOtherCluster(t *testing.T) {
	t.Parallel()
	r := relay{t: t, KafkaCluster: "old"}
	r.claim(10, 10, "a.b", "topic")
	r.claim(20, 20, "a.b", "topic")
	r.KafkaCluster = "new"
	r.GTIDSet.Add(logged(21).Transaction)
	r.save()
	r.expect(logged(20), BeforeMove, 1)
	r.expect(selected(20), BeforeMove, 1)
	r.expect(logged(21), Recorded, 1)
}

func TestTheHistoryIsBoundedButWaitsForTheAudit(t *testing.T) {
	t.Parallel()
	for audited, want := range map[time.Time]int{{}: keptChanges + 1, minute(171): 31, minute(1): maxPeriods} {
		r := relay{t: t, audited: audited}
		for n := 10; n <= 200; n++ {
			r.claim(n, n, "a.b", fmt.Sprint("topic-", n))
		}
		if got := len(Decode(r.RuleHistory).Periods); got != want || len(r.RuleHistory) > 400+30*want {
			t.Errorf("%d periods in %d bytes, want %d", got, len(r.RuleHistory), want)
		}
		r.expect(logged(5), BeforeStart, 1)
		r.expect(logged(50), RulesForgotten, 1)
	}
}
