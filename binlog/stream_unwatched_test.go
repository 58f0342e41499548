package binlog_test

import (
	"context"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/testkit/fakemysql"
	"outbox-relay/internal/testkit/instructions"
)

// countedTransactions is the length of the streams whose instructions are counted. Each turn of those benchmarks also
// connects, which costs as much as 150 foreign transactions. In a short stream, a new check of the server would
// therefore look like a slower transaction.
const countedTransactions = 10_000

func TestInstructionsOfAForeignTransaction(t *testing.T) {
	t.Parallel()
	instructions.Check(t, instructions.Bound{Benchmark: "BenchmarkForeign", Of: countedTransactions, Most: 4200})
}

// BenchmarkForeign reads a stream of foreign transactions.
func BenchmarkForeign(b *testing.B) {
	stream := foreignStream(countedTransactions)
	for b.Loop() {
		readForeign(b, stream)
	}
}

func readForeign(tb testing.TB, stream []byte) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	source := &fakemysql.Source{Streams: [][]byte{stream}, Ended: cancel}
	o := fakeOptions(source)
	o.Tables = append(o.Tables, catalog.TableName{Schema: "%", Name: "outbox_%"}, catalog.TableName{
		Schema: fakeDatabase + "%", Name: "o%",
	})
	r, err := binlog.New(o)
	if err != nil {
		tb.Fatal(err)
	}
	defer r.Close()
	for err == nil {
		var tx *binlog.Transaction
		if tx, err = r.Next(ctx); err == nil && tx.HasRows {
			tb.Fatal("a row of a table that nobody watches")
		}
	}
}

func foreignStream(transactions int64) []byte {
	s := newStream()
	for n := range transactions {
		s.foreign(n + 1)
	}
	return s.bytes()
}
