package afterpublish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/table/outbox"
)

// connectedMarker returns a marker whose relay has read the commits up to a time, and has stored none of them.
func connectedMarker(o *Options, latest time.Time) *Marker {
	m := must(New(o, &checkpoint.Checkpoint{GTIDSet: &gtid.Set{}}))
	m.Connected(o.Primary.Login, &gtid.Set{})
	m.Read(latest.UnixMicro())
	return m
}

// runMarker runs a marker until the test ends.
func runMarker(t *testing.T, m *Marker) {
	t.Cleanup(async.Start(t.Context(), func(ctx context.Context) { m.Run(ctx, func() bool { return true }) }))
	synctest.Wait()
}

func TestTheFollowerDeletesOnlyUpToTheStoredCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, now := new(world).options(deletesAtOnce), time.Now()
		db := scripted(o)
		db.logInserts(now, now, now)
		m := connectedMarker(o, now)
		runMarker(t, m)

		for range 2 {
			save(m, set("1"))
			must(m.State(set("1-2"), nil))
			elapse(time.Second)
			db.expectWrites(t, "delete 10, 11")
		}

		m.Stored(set("1-2"))
		synctest.Wait()
		db.expectWrites(t, "delete 10, 11; delete 20, 21")
	})
}

func TestTheFollowerDeletesOnlyRowsThatWerePublished(t *testing.T) {
	when := func(column string) func(*binlogSegment) {
		return func(s *binlogSegment) { s.Selectors[0].When = map[string][]string{column: {"1"}} }
	}
	fail := func(s *binlogSegment) { s.Failed.value = map[string]string{server + "2#0": "bad"} }
	oneRow := []checkpoint.Begun{{GTID: server + "2", Rows: 1}}

	for name, c := range map[string]struct {
		change func(*binlogSegment)
		want   string
	}{
		"all rows are published":             {func(*binlogSegment) {}, "delete 10, 11, 20, 21"},
		"a later commit has reused the GTID": {func(s *binlogSegment) { s.LatestCommit-- }, "delete 10, 11"},
		"a transaction is excluded":          {func(s *binlogSegment) { s.Excluded = set("2") }, "delete 10, 11"},
		"a row has failed":                   {fail, "delete 10, 11, 21; fail 20"},
		"the rule ignores some rows":         {when("kind"), "delete 11, 21"},
		"the rule does not fit":              {func(s *binlogSegment) { when("gone")(s); fail(s) }, "fail 20"},
		"the span begins in a transaction":   {func(s *binlogSegment) { s.BegunAtStart = oneRow }, "delete 10, 11, 21"},
		"the span ends in a transaction": {
			func(s *binlogSegment) { s.Published, s.BegunAtEnd = set("1"), oneRow }, "delete 10, 11; delete 20",
		},
		"a transaction was passed before": {func(s *binlogSegment) { s.PartlyDone = set("1") }, "delete 20, 21"},
		"it was passed without this table": {
			func(s *binlogSegment) { s.PartlyDone, s.WaitingTables = set("1"), []catalog.TableName{orders} },
			"delete 10, 11, 20, 21",
		},
		"a row cannot be classified": {func(s *binlogSegment) { s.Unlisted = &unlistedFailures{Transactions: set("1")} }, ""},
	} {
		simulate(t, name, func(t *testing.T) {
			o, now := new(world).options(deletesAtOnce), time.Now()
			o.Evident = func([]checkpoint.TopicSkip) FailureClassifier {
				return func(*binlog.Transaction, *binlog.Row) (string, error) { return "", errors.New("cannot route") }
			}
			db := scripted(o)
			db.logInserts(now.Add(-time.Second), now, now)
			m := connectedMarker(o, now)
			save(m, set("1-2"))
			c.change(m.progress.openSegment())

			runMarker(t, m)
			db.expectWrites(t, c.want)
		})
	}
}

func TestAClosedSpanLeavesTheRowsOfAReusedGTID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, now := new(world).options(deletesAtOnce), time.Now()
		db := scripted(o)
		db.logInserts(now, now.Add(time.Microsecond), now)
		moved := save(connectedMarker(o, now), set("1-3"))
		moved.GTIDSet = set("1-9")
		m := must(New(o, moved))
		runMarker(t, m)
		db.expectWrites(t, "") // the relay has yet to check the server's history

		m.Connected(o.Primary.Login, &gtid.Set{})
		synctest.Wait()
		db.expectWrites(t, "delete 10, 11; delete 30, 31")
	})
}

func TestAnExcludedTransactionIsPassedOnceItIsStored(t *testing.T) {
	f := follower{m: &Marker{},
		followerCursor: &followerCursor{segment: &binlogSegment{Published: set("1"), Excluded: set("1-2")}}}
	for number, want := range map[string]bool{"1": true, "2": false} {
		if got := f.isPublished(must(gtid.Parse(server+number)), 1); got != want {
			t.Errorf("transaction %s is passed: %t, want %t", number, got, want)
		}
	}
}

func TestEachTransactionWaitsForItsOwnDelay(t *testing.T) {
	for _, delay := range []time.Duration{5 * time.Second, maxConnectedWait, maxConnectedWait + time.Second} {
		simulate(t, delay.String(), func(t *testing.T) {
			elapse(time.Millisecond) // a commit time in whole seconds would wait a second longer
			o, now := new(world).options(outbox.Policy{Action: outbox.Delete, Delay: delay}), time.Now()
			db := scripted(o)
			db.logInserts(now, now.Add(3*time.Second))
			m := connectedMarker(o, now.Add(3*time.Second))
			save(m, set("1-2"))
			runMarker(t, m)

			elapse(delay - 1)
			db.expectWrites(t, "")
			elapse(1)
			db.expectWrites(t, "delete 10, 11")
			elapse(3*time.Second - 1)
			db.expectWrites(t, "delete 10, 11")
			elapse(1)
			db.expectWrites(t, "delete 10, 11; delete 20, 21")

			if reconnected := len(db.source.Asked()) > 1; reconnected != (delay > maxConnectedWait) {
				t.Errorf("the follower has reconnected: %t", reconnected)
			}
		})
	}
}

func TestAReleaseIsDecidedAgainAfterEachInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w world
		f := follower{m: w.marker(delays)}
		for range 2 {
			w.lost = false
			f.reasonToWait(waitingTransaction{})
			w.lost = true

			elapse(watchInterval - 1)
			before := f.reasonToWait(waitingTransaction{})
			elapse(1)
			if after := f.reasonToWait(waitingTransaction{}); before != "" || after != cleanup.LossOpen {
				t.Errorf("the follower waits for %q within the interval, and for %q after it", before, after)
			}
		}
	})
}

func TestRowsFromBeforeATruncateDoNotDeleteTheirSuccessors(t *testing.T) {
	for name, c := range map[string]struct {
		kind              ddl.Kind
		table             string
		foldCase, noDelay bool
		lost              string
		want              string
	}{
		"the table is truncated":     {kind: ddl.Truncate, table: "o", want: "3"},
		"the table is dropped":       {kind: ddl.Drop, table: "o", want: "3"},
		"the table is altered":       {kind: ddl.Alter, table: "o", want: "123"},
		"another table is truncated": {kind: ddl.Truncate, table: "O", want: "123"},
		"the server ignores case":    {kind: ddl.Truncate, table: "O", foldCase: true, want: "3"},
		"there is no delay":          {kind: ddl.Truncate, table: "o", noDelay: true, want: "123"},
		"a GTID is used again":       {kind: ddl.Truncate, table: "o", lost: "2", want: "23"},
	} {
		o := options(outbox.Rule{Table: catalog.TableName{Schema: "app", Name: "%"}, Policy: delays})
		if c.noDelay {
			o.Rules[0].Policy = deletesAtOnce
		}
		m := connectedMarker(o, time.Now())
		effect := ddl.Effect{Kind: c.kind, Table: ddl.Table{Schema: "app", Name: c.table}}
		m.SchemaChanged(binlog.SchemaChange{Read: set("1-2"), FoldCase: c.foldCase, Effects: []ddl.Effect{effect}})
		m.ForgetTransactions(set(cmp.Or(c.lost, "9")))
		save(m, set("1-3"))
		if c.lost == "" {
			m.progress.Emptied.dropFinished(set("1"))
		}

		f := follower{m: m, followerCursor: &followerCursor{segment: m.progress.openSegment()}, row: *insertedRow(1, 0)}
		var got string
		for _, number := range []string{"1", "2", "3"} {
			if _, due, _ := f.rowOutcome(&binlog.Transaction{GTID: must(gtid.Parse(server + number))}); due {
				got += number
			}
		}
		if got != c.want {
			t.Errorf("%s: the transactions %s are due, want %s", name, got, c.want)
		}
	}
}

func TestATaskWorksOnlyWhileItIsAllowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var allowed, working atomic.Bool
		var starts atomic.Int32
		go (&retryingTask{o: options()}).run(t.Context(), allowed.Load, func(ctx context.Context) error {
			starts.Add(1)
			working.Store(true)
			defer working.Store(false)
			<-ctx.Done()
			return nil
		})

		for i, want := range []bool{false, true, false, true} {
			allowed.Store(want)
			for range 2 {
				elapse(watchInterval)
				if working.Load() != want || int(starts.Load()) != (i+1)/2 {
					t.Errorf("step %d: the task is working: %t, after %d starts", i, working.Load(), starts.Load())
				}
			}
		}
	})
}

func TestASnapshotRowIsDeletedOnceItIsAcknowledgedAndStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := new(world).options(deletesAtOnce)
		db := scripted(o)
		m := must(New(o, &checkpoint.Checkpoint{GTIDSet: set("1")}))
		runMarker(t, m)
		read := func(id byte) { m.StageSnapshotRow(uint64(id), fmt.Appendf(nil, "snapshot:%d", id), insertedRow(id, 0)) }

		read(1)
		m.SnapshotRowEnqueued()
		read(2)
		m.SnapshotRowEnqueued()
		read(3) // the rules ignore this row, while Kafka rejects the previous one
		m.RecordFailure("snapshot:2#0", "bad", "bad")
		read(4)
		m.SnapshotRowEnqueued()

		var written string
		for round, want := range []string{"delete 1; fail 2", "delete 1; fail 2; delete 4"} {
			must(m.State(set("1"), func(seq uint64) bool { return int(seq) <= 3+round }))
			elapse(time.Second)
			db.expectWrites(t, written)

			m.Stored(set("1"))
			synctest.Wait()
			db.expectWrites(t, want)
			written = want
		}
	})
}

func TestAnInterruptedWaitReleasesNoTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := (&world{unaudited: true}).marker(deletesAtOnce)
		save(m, set("1"))
		f := follower{m: m, followerCursor: &followerCursor{segment: m.progress.openSegment()}, read: &gtid.Set{}}
		tx := &binlog.Transaction{GTID: must(gtid.Parse(server + "1"))}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		if err := f.processTransaction(ctx, tx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the wait for the audit ends with %v", err)
		}
		if published, _ := f.awaitPublished(ctx, tx); published {
			t.Error("a canceled follower goes on, although its server may have lost the transaction")
		}
	})
}

func TestAWaitingFollowerPassesOnlyStoredTransactionsWithoutRows(t *testing.T) {
	for stored, want := range map[string]uint64{"1-2": 2, "1-4": 0} {
		f := follower{m: &Marker{}, followerCursor: &followerCursor{segment: &binlogSegment{Published: set(stored)}},
			read: &gtid.Set{}}
		f.advancePastRowless(&binlog.Transaction{GTID: must(gtid.Parse(server + "4")),
			Ranges: slices.Collect(set("1-4").Ranges())})
		if f.read.Count() != want {
			t.Errorf("with the checkpoint at %s, the follower has passed %s", stored, f.read)
		}
	}
}

func TestTheFollowerIsDoneWithThePresentOnlyIfNothingIsUnread(t *testing.T) {
	for name, change := range map[string]func(*world, *Marker){
		"the relay has not connected": func(_ *world, m *Marker) { m.login = nil },
		"the follower is behind":      func(_ *world, m *Marker) { save(m, set("1")) },
		"the relay is behind":         func(w *world, _ *Marker) { w.behind = true },
	} {
		simulate(t, name, func(t *testing.T) {
			var w world
			m := w.marker(delays)
			want := m.OldestWaiting()
			change(&w, m)

			for range 2 {
				elapse(time.Second)
				m.failingTables[orders] = &failingTable{oldestCommit: time.Now()}
				if got := m.OldestWaiting(); !got.Equal(want) {
					t.Errorf("rows wait since %v, want %v", got, want)
				}
			}
		})
	}
}

func TestATableIsSettledOnlyByAnAuditAfterTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, now := new(world).marker(delays), time.Now()
		for audit, want := range map[AuditProgress]bool{auditedThrough(now): false, auditedThrough(now.Add(1)): true,
			nil: true} {
			m.o.Audit = audit
			if got := m.CleanedThrough(orders); got.IsZero() == want {
				t.Errorf("with the audit %v, the table is settled through %v", audit, got)
			}
		}
	})
}

// renamesReadThrough knows of no rename up to a time.
type renamesReadThrough struct {
	Renames
	at time.Time
}

func (r renamesReadThrough) KnownThrough(at time.Time) bool { return !at.After(r.at) }
func (renamesReadThrough) RenamedTo(name catalog.TableName) (catalog.TableName, bool) {
	return name, false
}

func TestRowsOfAVanishedTableWaitUntilTheRelayHasReadWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, now := new(world).options(retains), time.Now()
		db, m := scripted(o), connectedMarker(o, now)
		m.missingSince[orders], m.failingTables[orders] = now, &failingTable{batches: []*batch{batchOf(insertedRow(1, 7))}}
		w := m.retryTask.newWriter(cleanup.Stored)
		defer w.close()

		for round, want := range []string{"", "", "mark 1"} {
			o.Renames = renamesReadThrough{at: now.Add(time.Duration(round - 2))}
			if err := m.writePostponedBatches(t.Context(), w, orders); err != nil {
				t.Fatal(err)
			}
			db.expectWrites(t, want)
		}
	})
}

func TestATableWithoutAnActionIsNeverQueried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, now := new(world).options(outbox.Policy{}), time.Now()
		db := scripted(o)
		db.logInserts(now)
		m := connectedMarker(o, now)
		m.StageSnapshotRow(1, []byte("snapshot:1"), insertedRow(1, 0))
		m.SnapshotRowEnqueued()
		must(m.State(set("1"), func(uint64) bool { return true }))
		m.Stored(set("1"))

		runMarker(t, m)
		if got := db.received(""); len(got) > 0 || !m.Changed() {
			t.Errorf("the statements are %q, and the follower has advanced: %t", got, m.Changed())
		}
	})
}

func TestTheMarkedPositionStaysWithinItsSpan(t *testing.T) {
	for closed, want := range map[bool]string{false: "1-3", true: "1-2"} {
		o := new(world).options(retains)
		scripted(o)
		m := connectedMarker(o, time.Now())
		save(m, set("1-2"))
		if closed {
			m.progress.Segments = append(m.progress.Segments, &binlogSegment{})
		}
		f := must(m.newFollower(false, nil))
		f.done = set("1-4")

		if m.recordFollowerProgress(set("1-3")); !f.segment.Marked.Equal(set(want)) {
			t.Errorf("closed %t: the marked position is %s, want %s", closed, f.segment.Marked, want)
		}
		f.reader.Close()
	}
}
