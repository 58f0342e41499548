//go:build unix && !race

package binlog_test

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/testkit/sandbox"
)

// The test is not parallel, because it counts the allocations of the process.
//
//tier:long
func TestUnwatchedEventsAllocateNothing(t *testing.T) { compareUnwatchedEvents(t, 1) }

func BenchmarkUnwatchedEventsCostATwentieth(b *testing.B) {
	ratio := compareUnwatchedEvents(b, 7)
	b.ReportMetric(ratio, "x-go-mysql")
	if ratio < 20 {
		b.Errorf("the reader is %.1f times as fast as go-mysql's parser, want 20", ratio)
	}
}

// compareUnwatchedEvents decodes single-row transactions of an unwatched table with go-mysql's parser and with the
// reader, both without checksums. It checks the reader's allocations and returns the ratio of the median CPU times.
func compareUnwatchedEvents(t testing.TB, rounds int) float64 {
	// As many events as the reader's buffer holds: they are in the processor's cache, as bytes are that were received a moment ago.
	const transactions = 1000
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--binlog-row-metadata=FULL"}})
	db := m.DB(t, "")
	for _, s := range []string{
		"CREATE DATABASE f", "CREATE TABLE f.orders (id BIGINT AUTO_INCREMENT PRIMARY KEY, customer_id BIGINT, state VARCHAR(20), total DECIMAL(12,2), note VARCHAR(200))",
		`CREATE PROCEDURE f.pairs(n INT) WHILE n > 0 DO
			INSERT INTO f.orders (customer_id, state, total, note) VALUES (n, 'created', n, 'ring twice');
			UPDATE f.orders SET state = 'paid' WHERE id = LAST_INSERT_ID();
			SET n = n - 1;
		END WHILE`,
		"FLUSH BINARY LOGS", fmt.Sprintf("CALL f.pairs(%d)", transactions/2),
	} {
		if _, err := db.Exec(s); err != nil {
			t.Fatal(err)
		}
	}
	format, events := transactionsOfRows(t, m.DataDir())
	var theirs, ours []time.Duration
	for range rounds {
		p := replication.NewBinlogParser()
		if _, err := p.Parse(format); err != nil {
			t.Fatal(err)
		}
		took, _ := passes(t, events, func() func([]byte) error {
			return func(ev []byte) error { _, err := p.Parse(ev); return err }
		})
		theirs = append(theirs, took)
		var steps func() int
		took, allocs := passes(t, events, func() func([]byte) error {
			take, count, err := binlog.Events(catalog.TableName{Schema: "f", Name: "outbox"}, catalog.TableName{
				Schema: "f%", Name: "outbox_%",
			})
			if err != nil {
				t.Fatal(err)
			}
			steps = count
			return take
		})
		ours = append(ours, took)
		if n := steps(); n != transactions {
			t.Fatalf("%d transactions instead of %d", n, transactions)
		}
		if allocs > float64(len(events))/1000 {
			t.Errorf("%.0f allocations for %d events", allocs, len(events))
		}
	}
	slices.Sort(theirs)
	slices.Sort(ours)
	return float64(theirs[rounds/2]) / float64(ours[rounds/2])
}

// passes gives the processor time of one pass over the events, of many, and the allocations of one.
func passes(t testing.TB, events [][]byte, start func() func([]byte) error) (took time.Duration, allocs float64) {
	t.Helper()
	const count = 50
	takers := make([]func([]byte) error, count)
	for i := range takers {
		takers[i] = start()
	}
	runtime.GC() // the garbage of whoever was measured before
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	begun := processorTime(t)
	for _, take := range takers {
		for _, ev := range events {
			if err := take(ev); err != nil {
				t.Fatal(err)
			}
		}
	}
	took = (processorTime(t) - begun) / count
	runtime.ReadMemStats(&after)
	return took, float64(after.Mallocs-before.Mallocs) / count
}

func processorTime(t testing.TB) time.Duration {
	t.Helper()
	var self syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &self); err != nil {
		t.Fatal(err)
	}
	return time.Duration(self.Utime.Nano() + self.Stime.Nano())
}

// transactionsOfRows takes the newest binlog file of a server apart: its FORMAT_DESCRIPTION, and the events of its transactions but for DDL.
func transactionsOfRows(t testing.TB, folder string) (format []byte, events [][]byte) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(folder, "binlog.[0-9]*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no binlog in %s: %v", folder, err)
	}
	file, err := os.ReadFile(slices.Max(files))
	if err != nil {
		t.Fatal(err)
	}
	var group [][]byte
	for b := file[4:]; len(b) > 0; {
		ev := b[:binary.LittleEndian.Uint32(b[9:])]
		b = b[len(ev):]
		switch event.Type(ev[4]) {
		case event.TypeFormatDescription:
			format = ev
		case event.TypeGTID:
			group = [][]byte{ev}
		case event.TypeXID:
			events = append(append(events, group...), ev)
		default:
			group = append(group, ev)
		}
	}
	return format, events
}
