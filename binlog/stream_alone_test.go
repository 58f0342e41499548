package binlog_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/testkit/fakemysql"
	"outbox-relay/internal/testkit/instructions"
)

// readAlone returns Transaction.Alone for each transaction with rows. Besides app.o, the reader watches app.second.
func readAlone(tb testing.TB, spoolDir string, streams ...[]byte) (alone []bool) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	o := fakeOptions(&fakemysql.Source{Streams: streams, Ended: cancel})
	o.Tables = append(o.Tables, catalog.TableName{Schema: fakeDatabase, Name: "second"})
	o.OtherOutboxes = append(slices.Clone(o.Tables), catalog.TableName{Schema: fakeDatabase, Name: "sibling_%"})
	o.Own = catalog.TableName{Schema: fakeDatabase, Name: "checkpoints"}
	o.IgnoreStatementWrites, o.SpoolDir, o.SpoolLimit = true, spoolDir, 1<<30
	r, err := binlog.New(o)
	if err != nil {
		tb.Fatal(err)
	}
	defer r.Close()

	for {
		tx, err := r.Next(ctx)
		switch {
		case errors.Is(err, context.Canceled):
			return alone
		case err != nil:
			tb.Fatal(err)
		case tx.HasRows:
			alone = append(alone, tx.Alone)
		case tx.Alone:
			tb.Fatal("a step without rows is marked as alone")
		}
	}
}

// changes appends one statement for each word. A word is a table that gets a row, or one of the cases below.
func (s *stream) changes(words string) *stream {
	row := rowImage(1, "a", "p")
	for word := range strings.FieldsSeq(words) {
		switch word {
		case "DELETE":
			s.tableMap(tableO, "o").event(event.TypeDeleteRows, rowsHead(tableO, event.RowsStatementEnd), row)
		case "UPDATE":
			s.tableMap(tableO, "o").event(event.TypeUpdateRows, rowsHead(tableO, event.RowsStatementEnd), []byte{7}, row, row)
		case "LOCKED": // as when a trigger might have written to f
			s.tableMap(tableO, "o").tableMap(tableF, "f").insert(tableO, 1, "a", "p")
		case "TRIGGERED":
			s.tableMap(tableO, "o").tableMap(tableF, "f").event(event.TypeWriteRows, rowsHead(tableO, 0), row).
				insert(tableF, 1, "a", "p")
		case "FRAGMENT":
			s.tableMap(tableF, "f").event(event.TypePartialRowData, make([]byte, 100))
		case "STATEMENT":
			s.query("UPDATE f SET v = 1")
		case "SAVEPOINT":
			s.query("SAVEPOINT `s`")
		case "SPOOLED":
			for range 4 {
				s.tableMap(tableO, "o").insert(tableO, 1, "a", strings.Repeat("p", 400<<10))
			}
		default:
			s.tableMap(tableF, word).insert(tableF, 1, "a", "p")
		}
	}
	return s
}

func TestATransactionIsAloneIfItChangesOnlyOutboxTables(t *testing.T) {
	t.Parallel()
	const xid = " X'62',X'',1"
	prepare := func(words string, onePhase bool) *stream {
		return newStream().gtid(1).query("XA START"+xid).changes(words).query("XA END"+xid).
			event(event.TypeXAPrepare, xaPrepare("b", onePhase))
	}
	forms := map[string]func(words string) *stream{
		"plain": func(words string) *stream {
			return newStream().foreign(1).gtid(2).query("BEGIN").changes(words).xid()
		},
		"compressed": func(words string) *stream {
			return newStream().foreign(1).gtid(2).payload(inner(func(s *stream) { s.query("BEGIN").changes(words).xid() }))
		},
		"XA in one phase": func(words string) *stream { return prepare(words, true) },
		"XA in two phases": func(words string) *stream {
			return prepare(words, false).foreign(2).gtid(3).query("XA COMMIT" + xid)
		},
	}

	for words, want := range map[string]bool{
		"o": true, "o o": true, "o DELETE": true, "o UPDATE": true, "SAVEPOINT o": true, "SPOOLED": true,
		"o second": true, "sibling_1 o": true, "o checkpoints": true,
		"f o": false, "o f": false, "f o DELETE": false, "f o sibling_1": false, "SPOOLED f": false, "f SPOOLED": false,
		"LOCKED": true, "LOCKED DELETE": true, "LOCKED f": false, "f LOCKED": false, "TRIGGERED": false,
		"FRAGMENT o":  false,
		"STATEMENT o": false, "o STATEMENT": false,
	} {
		for form, write := range forms {
			// The last transaction is alone, whatever came before it.
			got := readAlone(t, t.TempDir(), write(words).transaction(4, "a").foreign(5).heartbeat().bytes())
			if !slices.Equal(got, []bool{want, true}) {
				t.Errorf("%s, %s: got %v, want [%t true]", words, form, got, want)
			}
		}
	}
}

func TestInstructionsOfATransactionThatIsAlone(t *testing.T) {
	t.Parallel()
	instructions.Check(t, instructions.Bound{Benchmark: "BenchmarkAlone", Of: countedTransactions, Most: 5800})
}

// BenchmarkAlone reads a stream of transactions that each insert one outbox row and nothing else.
func BenchmarkAlone(b *testing.B) {
	stream := aloneStream(countedTransactions)
	for b.Loop() {
		if got := readAlone(b, "", stream); len(got) != countedTransactions || slices.Contains(got, false) {
			b.Fatal("not every transaction is alone: ", got)
		}
	}
}

func aloneStream(transactions int64) []byte {
	s := newStream()
	for n := range transactions {
		s.transaction(n+1, "a")
	}
	return s.bytes()
}
