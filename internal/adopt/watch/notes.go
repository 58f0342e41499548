package watch

import (
	"time"

	"outbox-relay/internal/support/quote"
)

// annotate says what was not checked.
func (w *Watcher) annotate(r *Report) {
	j := w.judge
	r.Topics, r.Notes, r.Binlog = w.topics.names(), w.rows.notes(), !j.tableOnly
	r.Complete = w.rows.unread == ""
	w.annotateOrder(r)
	w.annotateSharing(r)
	if j.severalTopics {
		r.Complete = false
		r.Notes = append(r.Notes, "rows have records in several topics, so a loss from only one of them would not show; "+
			"run watch for each topic")
	}
	if r.Delay == nil && r.Counts.copiedTimes > 0 {
		r.Notes = append(r.Notes, "the delay cannot be measured, because the records' timestamps cannot be told from the "+
			"times of their rows; set message.timestamp.type=LogAppendTime on the topics. Until then, --follow finds "+
			"the rows that are late while it runs")
	} else if r.DelayUnknown() && r.Counts.OnlyCounted < r.Counts.Delivered {
		r.Notes = append(r.Notes, "the delay cannot be measured, because the rows or the records have no time")
	}
	// The sample alone proves nothing, because it may have ended before it reached the rows of some records.
	if w.Matching.partial && 10*j.strangers > r.Counts.Delivered {
		r.Notes = append(r.Notes, "many records match no row; they are taken to be from other tables, or from rows that "+
			"are gone")
	}
	if j.passedOver && r.Counts.Waiting > 0 {
		r.Notes = append(r.Notes, "the relay has sent rows after some that still wait; if those are never meant to be "+
			"sent, select the others with --where")
	}
	if w.changes.seen {
		r.Notes = append(r.Notes, "the records of updated and deleted rows were left out")
	}
	if j.sharedIDs && len(w.Matching.Content) == 0 {
		r.Complete = false
		r.Notes = append(r.Notes, "different events in these topics have the same id, so another table's record can "+
			"hide a loss; choose an id that is unique with --id and --id-column")
	}
	if j.tableOnly && j.pending == "" && 10*r.Counts.Delivered < j.strangers {
		r.Complete = false
		r.Notes = append(r.Notes, "few records have a row in the table; if the relay deletes rows, only the binlog "+
			"can show a loss")
	}
	if n := r.Counts.RecordsWithoutID; n > 0 {
		r.Notes = append(r.Notes, quote.Counted(n, "record has", "records have")+" no "+w.Matching.ID.Record.String()+
			" and cannot be matched")
	}
	if c := r.Counts; c.Missing+c.Unknown+c.Waiting > 0 && w.topics.hasWildcard() {
		r.Notes = append(r.Notes, "a wildcard matches only the topics that the Kafka user may Describe; if a topic is "+
			"not listed, allow Describe and Read on it")
	}
	if w.Table.UnclearStatus {
		r.Notes = append(r.Notes, "the table's status does not show which rows were sent; say so with --pending")
	}
	const smallestZoneOffset = 30 * time.Minute
	if w.futureRows || j.tableOnly && r.Delay != nil && r.Delay.P50 >= smallestZoneOffset.Seconds() {
		r.Notes = append(r.Notes, w.Table.TimeColumn+" is far from the present or from the records' timestamps; if the "+
			"application writes it in another zone than the server's, pass --time-zone")
	}
}

// annotateOrder says which rows were not compared with others. The notes have no numbers, so that a Watcher which
// follows does not repeat them.
func (w *Watcher) annotateOrder(r *Report) {
	switch c := r.Counts; {
	case !r.Binlog, c.Delivered == 0:
	case w.judge.keyless:
		r.Notes = append(r.Notes, "the order of records without a key was not checked; Kafka keeps it only within a "+
			"partition")
	case c.OrderChecked == 0 && c.OnlyCounted == 0:
		r.Notes = append(r.Notes, "order was not checked, because no two records have the same key and partition; "+
			"the events of an aggregate keep their order only if they do")
	}
}

// annotateSharing says what it means that rows have the same id or content.
func (w *Watcher) annotateSharing(r *Report) {
	j, m := w.judge, &w.Matching
	switch {
	case !j.sharedRows:
	case m.given || !m.ByContent:
		r.Complete = false
		r.Notes = append(r.Notes, "different rows have the same "+m.ID.Column.String()+", so they were only counted, "+
			"and a repeat can hide a loss; choose an id that is unique with --id and --id-column")
	case j.sharedRepeats:
		r.Complete = false
		r.Notes = append(r.Notes, "rows with equal content have more records than rows, so a loss among them would not "+
			"show; their order and delay were not checked")
	default:
		r.Notes = append(r.Notes, "rows with equal content were only counted: a repeat can hide a loss among them, and "+
			"their order and delay were not checked")
	}
}
