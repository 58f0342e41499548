package relay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/testkit/fakemysql"
	"outbox-relay/router"
)

func TestAPermitDiscardsOnlyTheRowsThatWereCounted(t *testing.T) {
	s := newIdleSession(t)
	var rows permit.Rows
	for _, n := range []int{1, 3} {
		insert := permit.Insert{GTID: trialGTID.String(), Number: n, Reason: poison.TooLarge, Table: "app.o"}
		rows = append(rows, permit.Row{Insert: insert, State: permit.Gone})
	}
	e := &s.pump.decider
	e.permit = permit.NewCursor(&permit.Permit{Rows: rows},
		func(_ context.Context, asked permit.Rows) ([]permit.TableVersion, error) {
			return make([]permit.TableVersion, len(asked)), nil
		})

	for _, c := range []struct {
		row   int
		cause error
		want  permitResult
	}{
		{0, &router.Poison{Reason: router.ReasonNullKey}, permitNotApplied},
		{1, context.Canceled, permitNotApplied},
		{1, nil, permitOmitsRow},
		{2, nil, permitNotApplied},
		{3, nil, permitOmitsRow},
	} {
		current := &currentRow{from: origin{name: []byte(trialGTID.String())}}
		current.row = binlog.Row{Table: &event.Table{Schema: "app", Name: "o"}, Number: c.row}
		if got := e.applyPermit(t.Context(), current, c.cause); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
	if e.permit != nil {
		t.Error("the permit outlasts its last row")
	}
}

func TestAnInterruptionDiscardsNoRow(t *testing.T) {
	s := newIdleSession(t)
	s.opts.Poison.Default = poison.Policy{Action: poison.Skip}
	s.poison.skips = newRowSkips([]checkpoint.Skip{{Position: trialRow, Table: "app.o"}})
	s.out.err = context.Canceled
	p := s.pump
	p.from = origin{seq: s.tracker.BeginRows(0), name: []byte(trialGTID.String())}
	p.row = (&rowTrial{words: []string{"sound"}}).row()

	_, sending := p.publishRow(t.Context(), 0)
	_, framing := p.reject(t.Context(), rowDecision{cause: context.Canceled})
	for step, err := range map[string]error{
		"send": sending, "frame": framing, "bind": p.haltUnlessSkipped(context.Canceled),
	} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v", step, err)
		}
	}
}

func TestADeadLetterLosesItsValueOnlyAsALastResort(t *testing.T) {
	const timestamp = string(router.ReasonInvalidTimestamp)
	marked := []router.Header{{Key: "dead-letter-reason"}}
	for name, c := range map[string]struct {
		rec    router.Record
		reason string
	}{
		"it is too large":             {router.Record{Topic: "orders"}, "too_large"},
		"its row has the same topic":  {router.Record{Topic: "dead"}, "too_large"},
		"its row has the same header": {router.Record{Topic: "orders", Headers: marked}, "too_large"},
		"its timestamp is rejected":   {router.Record{Topic: "dead", Headers: marked}, timestamp},
	} {
		s := newIdleSession(t)
		s.opts.Poison.Default = poison.Policy{Action: poison.DeadLetter, Topic: "dead"}
		rec := &c.rec
		rec.Value = []byte("v")

		var values [][]byte
		for range 4 {
			var drop bool
			if rec, drop = s.poison.apply(&poison.Poison{Reason: c.reason}, rec); drop {
				t.Errorf("%s: the record is dropped", name)
			}
			if rec == nil {
				break
			}
			values = append(values, rec.Value)
		}
		if got := fmt.Sprintf("%q", values); got != `["v" ""]` {
			t.Errorf("%s: the replacements have the values %s, want one with the value and one without", name, got)
		}
	}
}

func TestASkipThatAsksForADeadLetterHaltsWithoutATopic(t *testing.T) {
	s := newIdleSession(t)
	s.poison.skips = newRowSkips([]checkpoint.Skip{{Position: trialRow, Table: "app.o", DeadLetter: true}})
	if instead, drop := s.poison.apply(poisonHalt().Poison, &router.Record{}); instead != nil || drop {
		t.Errorf("the replacement is %+v, and the row is dropped: %t", instead, drop)
	}
}

func TestOnlyForeseeableRowsOfTheBinlogCanBeDiscardedInBulk(t *testing.T) {
	for p, want := range map[*poison.Poison]bool{
		{Position: trialRow, Reason: "too_large"}:             true,
		{Position: trialRow, Err: &router.Poison{}}:           true,
		{Position: trialRow, Reason: "refused"}:               false,
		{Position: "snapshot:app.o:1#0", Reason: "too_large"}: false,
	} {
		if got := p.IsPredictableFromBinlog(); got != want {
			t.Errorf("%s at %s: got %t", p.Reason, p.Position, got)
		}
	}
}

// threeInserts reads transaction 11 from a simulated server. It has inserted rows with the keys 0, 1 and 2 into app.o,
// and its commit time is 100.
func threeInserts(t *testing.T) *binlog.Transaction {
	t.Helper()
	le := binary.LittleEndian
	number := func(n uint64, size int) string { return string(le.AppendUint64(nil, n)[:size]) }
	zeros := func(n int) string { return strings.Repeat("\x00", n) }
	const table, twoTinyInts = "\x65\x00\x00\x00\x00\x00\x01\x00", "\x02\x01\x01\x00\x00\x01\x01\x00\x04\x04\x01k\x01v"
	headerSizes := [43]byte{
		0: event.HeaderSize, event.TypeQuery: 13, event.TypeRotate: 8, event.TypeTableMap: 8, event.TypeIncident: 2,
		event.TypeWriteRowsV1: 8, event.TypeUpdateRowsV1: 8, event.TypeDeleteRowsV1: 8,
		event.TypeWriteRows: 10, event.TypeUpdateRows: 10, event.TypeDeleteRows: 10,
	}

	var stream []byte
	offset := uint64(4)
	for i, e := range []struct {
		kind event.Type
		body string
	}{
		{event.TypeRotate, number(4, 8) + "binlog.000001"},
		{event.TypeFormatDescription, number(4, 2) + "9.7.4" + zeros(49) + string(headerSizes[:]) + "\x01"},
		{event.TypeGTID, "\x00" + string(stalledSource[:]) + number(11, 8) + "\x02" + zeros(16) + number(100, 7) +
			number(200, 1) + number(90704, 4)},
		{event.TypeQuery, zeros(14) + "BEGIN"},
		{event.TypeTableMap, table + "\x03app\x00\x01o\x00" + twoTinyInts},
		{event.TypeWriteRows, table + "\x02\x00\x02\x03" + "\x00\x00v" + "\x00\x01v" + "\x00\x02v"},
		{event.TypeXID, zeros(8)},
	} {
		size := uint64(event.HeaderSize + len(e.body) + event.ChecksumSize)
		endAndFlags := zeros(4) + number(uint64(event.FlagArtificial), 2)
		if i > 0 {
			offset += size
			endAndFlags = number(offset, 6)
		}
		packet := append([]byte{0, 1, 0, 0, 0, byte(e.kind), 1, 0, 0, 0}, number(size, 4)+endAndFlags+e.body...)
		stream = fakemysql.AppendPacket(stream, byte(i+1), le.AppendUint32(packet, crc32.ChecksumIEEE(packet[1:])))
	}

	server := &fakemysql.Source{Streams: [][]byte{stream}, Hold: true, Executed: readThrough(11).String()}
	reader, err := binlog.New(binlog.Options{
		Name: "fake", Addresses: []string{"fake:3306"}, Login: mysqlconn.Login{User: "relay", Dial: server.Dial},
		Tables: []catalog.TableName{{Schema: "app", Name: "o"}}, Start: readThrough(10),
		Heartbeat: time.Hour, Memory: 1 << 20, RowLimit: 1 << 20,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { reader.Close() })

	tx, err := reader.Next(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

func TestAPartlyPublishedTransactionContinuesAtItsFirstUnpublishedRow(t *testing.T) {
	for name, c := range map[string]struct {
		rows    int
		micros  int64
		replica bool
		want    string
	}{
		"no row is published":               {0, 100, false, "012"},
		"two rows are published":            {2, 100, false, "2"},
		"the GTID was reused":               {2, 99, false, "012"},
		"a replica has another commit time": {2, 99, true, "2"},
	} {
		s, tx := newIdleSession(t), threeInserts(t)
		s.opts.Router, _ = router.New(router.Options{Rules: []router.Rule{
			{Table: "app.o", Preset: "none", Topic: "orders", Key: "{k}", Value: "v"},
		}})
		s.in.duplicates.opts = s.opts
		s.in.partial = partialTransactions{
			{GTID: trialGTID.String(), Rows: c.rows, CommitMicros: c.micros},
		}
		if c.replica {
			tx.Last = gtid.GTID{}
		}

		err := s.in.publishRows(t.Context(), tx)
		if got := strings.Join(s.out.events, ""); got != c.want || err != nil {
			t.Errorf("%s: published the rows %q, want %q; the error is %v", name, got, c.want, err)
		}
	}
}
