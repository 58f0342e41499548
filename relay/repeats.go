package relay

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/support/quote"
)

// repeatWatch notices rows in the binlog that repeat earlier events, or their ids. They are published all the same.
type repeatWatch struct {
	o        *Options
	log      *slog.Logger
	problems *stored.Session

	lastLoaded time.Time // the commit of the last row from a dump
}

// loadPause separates two loads of a dump.
const loadPause = time.Minute

// published looks at a row of tx, whose record has that table and id.
func (w *repeatWatch) published(ctx context.Context, tx *binlog.Transaction, table string, id []byte) {
	if tx.RowLoaded() {
		w.loaded(table, tx)
	}
	if tx.FromMySQL57() && w.o.ReviewIDs != nil {
		w.compareID(ctx, tx, table, id)
	}
}

// loaded lists one problem for a dump, however many tables and transactions it has.
func (w *repeatWatch) loaded(table string, tx *binlog.Transaction) {
	at := time.UnixMicro(tx.CommitMicros)
	continues := at.Sub(w.lastLoaded) < loadPause
	w.lastLoaded = at
	if continues {
		return
	}
	what := fmt.Sprintf("a dump was loaded into %s at %s; its rows are published like new ones, marked or not",
		table, at.UTC().Format(time.RFC3339))
	w.list(stored.NewIncident(problem.CheckpointLost, quote.Terminal(what), at.UTC().Format(time.DateOnly),
		problem.Do("consumers must drop the repeats; next time, load the dump with sql_log_bin=0")))
}

func (w *repeatWatch) compareID(ctx context.Context, tx *binlog.Transaction, table string, id []byte) {
	n, err := strconv.ParseUint(string(id), 10, 64)
	if err != nil {
		return
	}
	row := checkpoint.HighestID{ID: n, File: tx.File, CommitMicros: tx.CommitMicros}
	if before, wentBack := w.problems.NoteID(table, row); wentBack {
		w.list(w.o.ReviewIDs(ctx, table, before, row))
	}
}

func (w *repeatWatch) list(p *problem.Problem) {
	if p != nil && w.problems.AddIncident(*p) {
		w.log.Warn("consumers get events or ids again; see outbox-relay status",
			"code", string(p.Code), "detail", p.What)
	}
}
