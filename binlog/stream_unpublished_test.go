package binlog_test

import (
	"errors"
	"log/slog"
	"testing"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/testkit/fakemysql"
)

// nextRows returns the next step that has rows.
func nextRows(t *testing.T, r *binlog.Reader) *binlog.Transaction {
	t.Helper()
	for {
		tx, err := r.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if tx.HasRows {
			return tx
		}
	}
}

func readerOfStream(t *testing.T, s *stream, log *slog.Logger) *binlog.Reader {
	t.Helper()
	o := fakeOptions(&fakemysql.Source{Streams: [][]byte{s.bytes()}, Hold: true})
	o.Logger = log
	r, err := binlog.New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

// A server that was upgraded in place still has binlog files written by 5.7.
func TestTransactionWithoutCommitTimesTakesTheHeaderTime(t *testing.T) {
	t.Parallel()
	const beforeCommitTimes, headerMicros = 42, 1_000_000
	s := newStream().event(event.TypeGTID, gtidBody(1, 0)[:beforeCommitTimes])
	insertO(1, "a", "p")(s)
	if tx := nextRows(t, readerOfStream(t, s, nil)); tx.CommitMicros != headerMicros || tx.Last != (gtid.GTID{}) {
		t.Errorf("CommitMicros is %d and Last is %v", tx.CommitMicros, tx.Last)
	}
}

func TestSkippingWhatAHaltNamesDropsNothingElse(t *testing.T) {
	t.Parallel()
	prepare := func(row []byte) func(*stream) {
		return func(s *stream) {
			s.query("XA START X'61',X'',1").tableMap(tableO, "o").
				event(event.TypeWriteRows, rowsHead(tableO, event.RowsStatementEnd), row).
				query("XA END X'61',X'',1").event(event.TypeXAPrepare, xaPrepare("a", false))
		}
	}
	commit := func(s *stream) { s.query("XA COMMIT X'61',X'',1") }
	savepoint := func(s *stream) {
		s.query("BEGIN").query("SAVEPOINT s").tableMap(tableO, "o").insert(tableO, 1, "bad", "p").query("ROLLBACK TO t").xid()
	}
	bad, kept := rowImage(1, "bad", "p"), rowImage(2, "kept", "p")
	keep := insertO(2, "kept", "p")
	for name, c := range map[string]struct {
		writes []func(*stream)
		names  string
	}{
		"unknown event":         {[]func(*stream){func(s *stream) { s.query("BEGIN").event(99, bad).xid() }, keep}, ":1"},
		"unknown savepoint":     {[]func(*stream){savepoint, keep}, ":1"},
		"branch prepared twice": {[]func(*stream){prepare(bad), prepare(kept), commit}, ":1"},
		"undecodable XA row":    {[]func(*stream){prepare(bad[:5]), keep, commit}, ":1:3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var groups []group
			for i, write := range c.writes {
				groups = append(groups, group{int64(i + 1), write})
			}
			from := func(start *gtid.Set) played {
				send := func(_ int, set *gtid.Set) ([]byte, bool) { return behind(groups, set).bytes(), true }
				return play(t, &fakemysql.Source{Send: send}, func(o *binlog.Options) { o.Start = start })
			}
			err := from(new(gtid.Set)).err
			halt, ok := errors.AsType[*binlog.SourceError](err)
			if !ok || halt.GTID != fakemysql.UUID+c.names {
				t.Fatalf("got %v, want a halt that names %s", err, c.names)
			}
			skipped, err := gtid.ParseSet(halt.GTID)
			if err != nil {
				t.Fatal(err)
			}
			got := from(skipped)
			wantRows(t, got, "2 kept p")
			if got.position.Count() != uint64(len(groups)) {
				t.Errorf("the position %s has a hole", got.position)
			}
		})
	}
}
