package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A row without a record is not missing if the relay has simply not reached it yet. This file finds out how far the
// relay is. A run reads the relay's checkpoint twice:
//   - Before it reads the rows, loadRelayState gets the possible losses and the rule history, because they affect which
//     rows are read and which records are expected.
//   - After it has read the rows, loadCheckpoint gets the relay's position. addInFlight later reads the binlog from
//     that position, and the rows that it finds there count as in flight.
//
// The running relay may use another source.mode than this command, which makes four cases:
//   - Both use the binlog. The rows after the checkpoint are in flight.
//   - Both poll. There is no position, and the unmarked rows are in flight.
//   - Only the relay polls. assumePolling makes a checkpoint that takes the place of the relay's position.
//   - Only the command polls. The relay's progress is unknown, so rows without a record are reported as unknown.

// replicaCatchUpTimeout is how long a comparison that reads from a replica waits for it to reach the checkpoint.
const replicaCatchUpTimeout = 10 * time.Second

// loadRelayState reads from the checkpoint the rule history, the open possible losses that overlap the selection, and
// whether the relay polls. A missing or unreadable checkpoint is not an error here. The error of an unreadable one is
// stored in lossesErr, and later marks the report as incomplete, unless the request is only for the rows in the tables.
func (r *run) loadRelayState(ctx context.Context) error {
	c, err := r.Checkpoint(ctx)
	if err != nil {
		if !errors.Is(err, checkpoint.ErrNotFound) {
			r.lossesErr = err
		}
		return ctx.Err()
	}

	r.builder.useHistory(rulehistory.Decode(c.RuleHistory))

	q := &r.request
	for _, l := range c.Losses {
		// Keep the losses that overlap the request in both table and time. A request for all tables, or for a pattern, is
		// taken to overlap the tables of every loss.
		selected := q.Table == router.TableName{} || q.Table.IsPattern() || lossIncludesTable(l, q.Table)
		// A loss of a table that no rule covers has not really ended, because the relay still moves past its rows.
		endedBefore := l.EndedBefore(q.Since) && len(r.tablesWithoutRule(l)) == 0
		if selected && !endedBefore && (q.Until.IsZero() || l.From.Before(q.Until)) {
			r.losses = append(r.losses, l)
		}
	}
	// The loss that the request is for counts as open even if the checkpoint does not list it.
	if q.Loss != nil && !r.losses.Has(q.Loss.ID) {
		r.losses = append(r.losses, *q.Loss)
	}

	// Handle the two cases in which the modes differ. A relay that polls has no position for a replica to reach.
	switch {
	case c.Polling && r.Rows.Binlog != nil:
		return r.assumePolling(ctx)
	case !c.Polling && r.Rows.Binlog == nil: // the relay may already have moved past an unmarked row
		r.caveats.whyProgressUnknown = "the relay's checkpoint was written in binlog mode; add --set source.mode=binlog"
	}

	// A replica that is behind the checkpoint does not have all rows that the relay has read, so wait for it.
	if !r.Rows.Replica || r.Rows.Binlog == nil {
		return nil
	}
	for deadline := time.Now().Add(replicaCatchUpTimeout); time.Now().Before(deadline); {
		executed, err := r.Rows.Executed(ctx)
		if err != nil || executed.ContainsSet(c.GTIDSet) {
			return err
		}
		if err := backoff.Sleep(ctx, replicaCatchUpTimeout/50); err != nil {
			return err
		}
	}

	r.caveats.markIncomplete(
		"the replica at %s is missing transactions that the relay has already read; read from the primary",
		r.Rows.Login.At())
	return nil
}

// assumePolling prepares a comparison that uses the binlog although the relay polls, and so has no binlog position. A
// row then counts as in flight if it is unmarked in its table, or if it is committed after this call. The first
// condition requires the tables to be read. For the second, the server's current GTID set serves as the checkpoint.
func (r *run) assumePolling(ctx context.Context) error {
	executed, err := r.Rows.Executed(ctx)
	if err != nil {
		return err
	}

	r.pollingCheckpoint = &checkpoint.Checkpoint{GTIDSet: executed}
	r.Rows.Tables = r.PolledTables
	if r.request.From == FromBinlog {
		r.request.From = FromBoth
	}
	if r.readsBinlog() {
		r.caveats.addNote(outboxread.PollModeWarning)
	}

	return backoff.Sleep(ctx, outboxread.CommitDelay) // waits until SELECT shows all transactions in executed
}

// loadCheckpoint returns the checkpoint after which rows are in flight. It returns nil if the comparison needs no
// checkpoint. It also returns nil if the checkpoint is missing or unusable, and the relay's progress is then unknown.
func (r *run) loadCheckpoint(ctx context.Context) *checkpoint.Checkpoint {
	// The checkpoint is not needed if the command polls, or if the records in Kafka are Debezium's and not the relay's.
	// Without selected rows, it is still needed if the binlog is read, because addInFlight also warns about halts. That
	// exception does not apply to a trace.
	nothingToCheck := r.store.rowCount == 0 && (!r.readsBinlog() || r.isTrace())
	if r.Rows.Binlog == nil || r.request.Debezium || nothingToCheck {
		return nil
	}
	if r.pollingCheckpoint != nil {
		return r.pollingCheckpoint
	}

	c, err := r.Checkpoint(ctx)
	if err == nil && c.Polling {
		err = errors.New("the relay has switched to poll mode; run the command again")
	}
	if errors.Is(err, checkpoint.ErrNotFound) {
		r.caveats.whyProgressUnknown = "the relay has no checkpoint yet"
		r.caveats.addNote("the relay has not run yet, or its checkpoint is stored elsewhere, "+
			"so rows in flight cannot be distinguished from missing rows: %v", err)
		return nil
	}
	if err != nil {
		r.caveats.whyProgressUnknown = "the relay's checkpoint cannot be read"
		r.caveats.addNote("cannot read the relay's checkpoint, so rows in flight cannot be distinguished from missing "+
			"rows: %v", err)
		return nil
	}

	r.builder.warnIfRulesChanged(rulehistory.Decode(c.RuleHistory))
	// While the relay's snapshot of a table is unfinished, that table's rows without a record count as in flight.
	for _, t := range r.tables.list {
		same := func(s checkpoint.SnapshotTable) bool { return strings.EqualFold(s.Table, t.name) }
		t.inSnapshot = c.Snapshot.Reading() && slices.ContainsFunc(c.Snapshot.Tables, same)
	}
	if !c.Paused.IsZero() {
		r.caveats.addNote(`the relay is paused; rows stay in flight until you run "outbox-relay resume"`)
	}
	return c
}

// addInFlight reads the INSERTs after the checkpoint c, and adds them to the comparison, where they explain why their
// rows have no record yet. It also warns if the relay is far behind, or is going to halt at one of them. scanned is
// when the last selected row was read. c may be nil.
//
// run.compare calls it after Kafka was read, but with the checkpoint from before that read. So a row before c was
// acknowledged before Kafka was read, and a row after c is found here. A row that is in neither place is missing.
func (r *run) addInFlight(ctx context.Context, c *checkpoint.Checkpoint, scanned time.Time) error {
	if c == nil {
		return nil
	}

	// MySQL shows a committed row a moment before it lists the transaction as executed. Wait, so that the part of the
	// binlog that is read includes every selected row.
	r.Progress.Begin("reading the binlog after the relay's checkpoint")
	if err := backoff.Sleep(ctx, outboxread.CommitDelay-time.Since(scanned)); err != nil {
		return err
	}

	if c.Stalled != nil {
		for _, t := range r.topics.list {
			listsTopic := func(w checkpoint.WaitingTopics) bool { return slices.Contains(w.Topics, t.name) }
			t.isStalled = slices.ContainsFunc(c.Stalled.Waiting, listsTopic)
		}
	}

	// The reader calls OnUnreadable for rows that the relay cannot read either. relayHalts, which warnIfRelayHalts sets
	// too, limits the report to the first such warning.
	r.Rows.OnUnreadable = func(l loss.Loss) {
		if !r.caveats.relayHalts {
			r.caveats.relayHalts = true
			r.caveats.markIncomplete(`the binlog after the checkpoint contains rows that the relay cannot read: %s; `+
				`see "outbox-relay status"`, l.Detail)
		}
	}
	defer func() { r.Rows.OnUnreadable = nil }()

	var want expectedSet
	oldest := scanned.UnixMicro() // the time of the oldest row in flight
	s := outboxread.Selection{Table: r.request.Table, ID: r.request.ID, IDColumn: r.request.IDColumn}
	s.OtherIDColumns = r.request.OtherIDColumns
	err := r.Rows.ReadAfter(ctx, c, s, func(row *outboxread.Row) error {
		r.Progress.Count()
		r.setHaltTime(row)

		// While a topic is stalled, the checkpoint stays behind but other topics are published. Their rows are not in flight,
		// although they are after the checkpoint.
		if err := r.builder.buildExpected(ctx, row, &want); err != nil || !want.switchToWaitingRecord(row, c) {
			return err
		}

		// If the row was corrected after this INSERT, only its id shows that it is in flight. Otherwise it would look
		// missing, and a repair would publish it ahead of the earlier rows of its key.
		r.poisonRows.rememberIDInFlight(row)
		if want.routing.has(matchesNoRule) {
			return nil
		}

		oldest = min(oldest, row.Micros)
		// A poison row does not halt the relay if a skip names its transaction, or the row itself as "transaction#number".
		skipped := func(s checkpoint.Skip) bool {
			return s.Position == string(row.Position) || s.Position == fmt.Sprintf("%s#%d", row.Position, row.Number)
		}
		if want.routing.has(isPoison) && !slices.ContainsFunc(c.Skips, skipped) {
			r.caveats.warnIfRelayHalts(&want)
		}

		// At a halt, fix sets Request.DetectsChangedRows to learn whether a poison row was corrected. The INSERT is then
		// left out unless a selected row still equals it, so that a changed row is reported as missing, not as in flight.
		if !r.store.mayBeInFlight(row, &want.expectedRecord) {
			return nil
		}

		// Add the INSERT like a record that is yet to come, whose origin is the hash of its position header.
		want.kind = kindInFlight
		want.origin = want.positionHash
		want.id = nil
		return r.store.add(ctx, &want.entry)
	})

	if lag := scanned.Sub(time.UnixMicro(oldest)); lag > time.Minute {
		r.caveats.addNote(`the relay's checkpoint is at least %s behind; see "outbox-relay status"`, quote.Span(lag))
	}
	// The relay would halt where this reader has halted. The later rows were not read, so any of them may be in flight.
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		r.caveats.whyProgressUnknown = "the relay halts before it can read further (" + string(halt.Reason) + ")"
		err = nil
		r.caveats.markIncomplete(`the relay cannot read the binlog after its checkpoint: %s; `+
			`"outbox-relay status" shows what to do`, halt.Detail)
	}
	return err
}

// switchToWaitingRecord takes the expected records of row, an INSERT after checkpoint c. It reports whether the relay
// has yet to publish the row, and if so makes the record that is waiting the primary one.
//
// The primary record alone cannot decide that, because the relay may not have loaded today's rules. For example, the
// relay waits for the topic "oder", while the edited configuration sends the row to "order", which is not stalled.
func (d *expectedSet) switchToWaitingRecord(row *outboxread.Row, c *checkpoint.Checkpoint) bool {
	if !row.HandledDuringStall(c, d.rec.Topic) {
		return true
	}

	for i := range d.alternatives {
		if f := &d.alternatives[i]; !f.routing.has(matchesNoRule) && !row.HandledDuringStall(c, f.rec.Topic) {
			d.expectedRecord, *f = *f, d.expectedRecord
			return true
		}
	}
	return false
}

// setHaltTime sets Request.Halted.Since to the commit time of row, an INSERT after the checkpoint, if the row belongs
// to the transaction at which the relay has halted.
func (r *run) setHaltTime(row *outboxread.Row) {
	if h := &r.request.Halted; h.Since.IsZero() && h.GTID != "" && h.GTID == string(row.Position) {
		h.Since = time.UnixMicro(row.Micros)
	}
}
