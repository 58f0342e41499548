//go:build !race

package binlog_test

import (
	"context"
	"encoding/binary"
	"net"
	"runtime"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/testkit/fakemysql"
)

// readCounter counts the reads of a connection.
type readCounter struct {
	net.Conn
	reads *int
}

func (c readCounter) Read(b []byte) (int, error) {
	*c.reads++
	return c.Conn.Read(b)
}

// What reading a backlog costs, apart from time: one read for each buffer of half a MiB, and for a row of a watched table its share of a transaction
// and nothing else. A change that reads in small pieces, or allocates for rows, fails here. It is not parallel, as it counts what the process allocates.
func TestBacklogCostsFewReadsAndAllocations(t *testing.T) {
	const transactions, rows, buffer = 4000, 10, 512 << 10
	s := newStream()
	payload := strings.Repeat("p", 300)
	for n := range int64(transactions) {
		s.gtid(n+1).query("BEGIN").tableMap(tableO, "o")
		for i := range uint64(rows - 1) {
			s.insertMore(tableO, i, "aggregate-17", payload)
		}
		s.insert(tableO, rows, "aggregate-17", payload)
		s.tableMap(tableF, "f").insert(tableF, 1, "x", "y").xid()
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	source := &fakemysql.Source{Streams: [][]byte{s.bytes()}, Ended: cancel}
	o := fakeOptions(source)
	reads := 0
	o.Login.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := source.Dial(ctx, network, address)
		return readCounter{c, &reads}, err
	}
	r, err := binlog.New(o)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var before, after runtime.MemStats
	var row binlog.Row
	got := 0
	for got < transactions*rows {
		tx, err := r.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for {
			ok, err := tx.NextRow(&row)
			if err != nil {
				t.Fatal(err)
			}
			if !ok {
				break
			}
			got++
		}
		if before.Mallocs == 0 { // connecting is done
			runtime.ReadMemStats(&before)
		}
	}
	runtime.ReadMemStats(&after)
	perTransaction := float64(after.Mallocs-before.Mallocs) / transactions
	t.Logf("%d rows in %d transactions, %d bytes: %d reads, %.3f allocations per transaction", got, transactions, len(s.bytes()), reads, perTransaction)
	if most := len(s.bytes())/(buffer/2) + 50; reads > most { // 50 are those of the login
		t.Errorf("%d reads of %d bytes, want %d at most", reads, len(s.bytes()), most)
	}
	if perTransaction > 0.05 {
		t.Errorf("%.3f allocations per transaction of %d rows, want 0.05 at most", perTransaction, rows)
	}
}

// A transaction of some megabytes stays in memory, in pages that serve the next one too; only what is beyond the limit costs a file. It is not parallel, as it
// counts what the process allocates.
func TestTransactionsOfMegabytesTakeNoFileAndNoNewMemory(t *testing.T) {
	const transactions, rows = 12, 60
	sizeOf := func(transaction, row int) int { // of a payload
		if transaction == 0 && row == 7 {
			return 300_000 // more than a page
		}
		return []int{100, 9000, 70_000, 200_000, 5}[row%5]
	}
	s := newStream()
	for n := range int64(transactions) {
		s.gtid(n+1).query("BEGIN").tableMap(tableO, "o")
		for i := range uint64(rows) {
			payload := strings.Repeat("p", sizeOf(int(n), int(i)))
			if i == rows-1 {
				s.insert(tableO, i, "a", payload)
			} else {
				s.insertMore(tableO, i, "a", payload)
			}
		}
		s.xid()
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	o := fakeOptions(&fakemysql.Source{Streams: [][]byte{s.bytes()}, Ended: cancel})
	o.Memory = 6 << 20
	r, err := binlog.New(o)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var before, after runtime.MemStats
	var row binlog.Row
	for done := 0; done < transactions; {
		tx, err := r.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if !tx.HasRows {
			continue
		}
		if memory, disk := binlog.Held(r); disk != 0 || memory > o.Memory {
			t.Errorf("transaction %d takes %d bytes of memory and %d of disk", done, memory, disk)
		}
		for i := range uint64(rows) {
			if ok, err := tx.NextRow(&row); !ok || err != nil {
				t.Fatalf("row %d of %d: %v", i, rows, err)
			}
			if id, size := binary.LittleEndian.Uint64(row.Cells[0].Raw), len(row.Cells[2].Raw); id != i || size != sizeOf(done, int(i)) {
				t.Fatalf("row %d is row %d with %d bytes", i, id, size)
			}
		}
		if ok, err := tx.NextRow(&row); ok || err != nil {
			t.Fatalf("a row more, or %v", err)
		}
		if done++; done == 2 {
			runtime.ReadMemStats(&before)
		}
	}
	runtime.ReadMemStats(&after)
	perTransaction := (after.TotalAlloc - before.TotalAlloc) / (transactions - 2)
	t.Logf("%d bytes allocated per transaction of %d", perTransaction, len(s.bytes())/transactions)
	if most := uint64(len(s.bytes()) / transactions / 20); perTransaction > most {
		t.Errorf("%d bytes allocated per transaction, want %d at most", perTransaction, most)
	}
}

// TestForeignTransactionsAllocateNothing compares a long stream with a short one. It is not parallel, as it counts
// what the process allocates.
func TestForeignTransactionsAllocateNothing(t *testing.T) {
	short, long := foreignStream(500), foreignStream(2500)
	read := func(stream []byte) float64 {
		return testing.AllocsPerRun(5, func() { readForeign(t, stream) })
	}
	few, many := read(short), read(long)
	if many > few+20 {
		t.Errorf("%v allocations for 500 transactions, %v for 2500", few, many)
	}
}

// TestTransactionsThatAreAloneAllocateNothing works like TestForeignTransactionsAllocateNothing.
func TestTransactionsThatAreAloneAllocateNothing(t *testing.T) {
	read := func(stream []byte) float64 {
		return testing.AllocsPerRun(5, func() { readAlone(t, "", stream) })
	}
	if few, many := read(aloneStream(500)), read(aloneStream(2500)); many > few+20 {
		t.Errorf("%v allocations for 500 transactions, %v for 2500", few, many)
	}
}
