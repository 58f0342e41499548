package relay

import (
	"context"
	"fmt"
	"log/slog"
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

	highest    map[string]uint64 // the highest id of each table in this session
	lastLoaded time.Time         // the commit of the last row from a dump
}

// loadPause separates two loads of a dump.
const loadPause = time.Minute

// published looks at a row of tx, whose record has that table and id.
func (w *repeatWatch) published(ctx context.Context, tx *binlog.Transaction, table string, idText []byte) {
	id, highest := integerID(idText), w.highest[table]
	if id > highest {
		w.highest[table] = id
	}
	if tx.RowLoaded() && (highest == 0 || id <= highest) { // an import of new events repeats nothing
		w.loaded(table, tx, highest)
	}
	if tx.FromMySQL57() && id > 0 && w.o.ReviewIDs != nil {
		row := checkpoint.HighestID{ID: id, File: tx.File, CommitMicros: tx.CommitMicros}
		if before, wentBack := w.problems.NoteID(table, row); wentBack {
			w.list(w.o.ReviewIDs(ctx, table, before, row))
		}
	}
}

// integerID returns 0 for any other id. It runs for every row, and the errors of strconv allocate.
func integerID(text []byte) (id uint64) {
	const maxDigits = 19 // more could overflow
	if len(text) > maxDigits {
		return 0
	}
	for _, digit := range text {
		if digit < '0' || digit > '9' {
			return 0
		}
		id = id*10 + uint64(digit-'0')
	}
	return id
}

// loaded lists one problem for a dump, however many tables and transactions it has. highest is 0 if it is unknown.
func (w *repeatWatch) loaded(table string, tx *binlog.Transaction, highest uint64) {
	at := time.UnixMicro(tx.CommitMicros).UTC()
	continues := at.Sub(w.lastLoaded) < loadPause
	w.lastLoaded = at
	if continues {
		return
	}
	what := fmt.Sprintf("a dump was loaded into %s at %s; its rows are published like new ones, marked or not",
		table, at.Format(time.RFC3339))
	raise := problem.Do("if the dump is older than the last event, raise AUTO_INCREMENT above that event's id")
	if highest > 0 && w.o.RaiseIDs != nil {
		raise = w.o.RaiseIDs(table, highest+1)
	}
	w.list(stored.NewIncident(problem.CheckpointLost, quote.Terminal(what), at.Format(time.DateOnly),
		raise, problem.Do("tell the owners of the consumers that these rows are repeats")))
}

func (w *repeatWatch) list(p *problem.Problem) {
	if p != nil && w.problems.AddIncident(*p) {
		w.log.Warn("consumers get events or ids again; see outbox-relay status",
			"code", string(p.Code), "detail", p.What)
	}
}
