//tier:long

package binlog_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAResetThatNoTransactionShowsIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]sandbox.MySQLOptions{"MySQL": {}, "MariaDB": sandbox.MariaDB10.Options()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, o)
			createApp(t, m)
			for _, read := range [][]string{nil, {"a", "b"}} {
				for _, reset := range []bool{false, true} {
					t.Run(fmt.Sprintf("%d rows read, reset %v", len(read), reset), func(t *testing.T) {
						resetBinlog(t, m)
						onServer(t, m, "FLUSH BINARY LOGS", "FLUSH BINARY LOGS")
						f := newFollower(t, m)
						losses := f.collectLosses()
						insertKeys(t, m, read...)
						f.start(m).awaitReading(m)
						f.awaitKeysOrFail(read...)
						f.park()
						if reset {
							insertKeys(t, m, "unread")
							resetBinlog(t, m)
							insertKeys(t, m, read...) // other transactions with the same GTIDs
						}
						onServer(t, m, "FLUSH BINARY LOGS")
						sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
						insertKeys(t, m, "next")
						f.start(m).awaitKeysOrFail(append(read, "next")...)
						f.stop()
						if got := losses(); reset != (len(got) > 0) || reset && got[0].Reason != loss.BinlogReset {
							t.Errorf("the possible losses are %v", got)
						}
					})
				}
			}
		})
	}
}

// A skip forgets the last transaction read and its file, so both must be compared before the halt.
func TestAHaltForAFormerPrimarysTransactionsDoesNotHideAReset(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	for name, c := range map[string]struct {
		purge, elsewhere bool
		want             []string
	}{
		"the GTID is reused":            {want: []string{"former", "old", "a", "b"}},
		"and purged":                    {purge: true, want: []string{"former", "old", "b"}},
		"and was read on a 5.7 replica": {elsewhere: true, want: []string{"former", "old", "b"}},
	} {
		resetBinlog(t, m)
		f := newFollower(t, m)
		onServer(t, m, "SET gtid_next = 'aaaaaaaa-0000-0000-0000-000000000000:1'",
			"INSERT INTO app.o(aggregate_id) VALUES ('former')")
		insertKeys(t, m, "old")
		f.start(m).awaitKeys("former", "old")
		if f.park(); c.elsewhere {
			f.options.Place = binlog.Place{} // neither a commit time nor coordinates on this server
		}
		resetBinlog(t, m)
		if insertKeys(t, m, "a"); c.purge {
			onServer(t, m, "FLUSH BINARY LOGS")
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
		}
		insertKeys(t, m, "b")
		halt := f.start(m).awaitHalt(binlog.ReasonDiverged, "")
		if halt.Unread == nil {
			t.Fatalf("%s: a skip would record no possible loss: %v", name, halt)
		}
		f.skipHalt(halt)
		f.start(m).awaitKeysOrFail(c.want...)
		f.stop()
	}
}

func TestAResetToThePositionIsReportedOnce(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	for name, later := range map[string][]string{
		"the new file is short": nil, "the offset is inside an event": {"longer", "c"}, "it fits": {"b", "c"},
	} {
		resetBinlog(t, m)
		f := newFollower(t, m)
		losses := f.collectLosses()
		insertKeys(t, m, "a")
		f.start(m).awaitKeysOrFail("a")
		f.park()
		insertKeys(t, m, "unread")
		resetBinlog(t, m)
		onServer(t, m, "SET GLOBAL gtid_purged = '"+f.options.Start.String()+"'")
		insertKeys(t, m, later...)
		for _, want := range []int{1, 0} {
			f.start(m).awaitReading(m)
			f.awaitKeysOrFail(slices.Concat([]string{"a"}, later)...)
			f.park()
			if got := losses(); len(got) != want || want > 0 && got[0].Reason != loss.BinlogReset {
				t.Errorf("%s: the possible losses are %v, want %d", name, got, want)
			}
		}
	}
}

func TestAFailBackIsAPossibleLossOnlyAfterAReset(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	other, err := gtid.Parse("aaaaaaaa-0000-0000-0000-000000000000:1")
	sandbox.Require(t, err)
	for _, reset := range []bool{false, true} {
		resetBinlog(t, m)
		f := newFollower(t, m)
		insertKeys(t, m, "a")
		f.start(m).awaitKeysOrFail("a")
		f.park()
		// Another primary takes over, and its only transaction never reaches this server.
		f.options.Start.Add(other)
		f.options.Place = binlog.Place{Server: other.UUID, Last: other, Micros: time.Now().UnixMicro()}
		if reset {
			resetBinlog(t, m)
			insertKeys(t, m, "under a reused GTID")
		}
		if halt := f.start(m).awaitHalt(binlog.ReasonDiverged, ""); (halt.Unread != nil) != reset {
			t.Errorf("reset %t: a skip would record %v: %v", reset, halt.Unread, halt)
		}
		f.stop()
	}
}
