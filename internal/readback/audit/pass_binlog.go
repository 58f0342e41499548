package audit

import (
	"context"
	"errors"
	"maps"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

// This file reads the INSERTs of a pass from the binlog. They have the values that the relay published, even if their
// rows were updated or deleted since.

const (
	// columnsTimeout is how long storeColumns may delay a pass.
	columnsTimeout = 15 * time.Second
	// whyBinlogPurged completes the message about a part of the binlog that the audit could not read.
	whyBinlogPurged = "it was purged before the audit had read it, so rows that were deleted since cannot be checked"
)

// storeColumns looks up the tables' column layouts at the stored position, and saves them in the checkpoint. They are
// needed to decode a binlog that does not name columns. They are saved before the pass instead of at its end, because a
// restart would otherwise have to look them up again, which can be impossible after a migration.
//
// A failure is only logged. readBinlog reports the error if it persists.
func (p *pass) storeColumns(ctx context.Context) {
	// The lookup is needed only once, and not if the binlog reader is open, because that already has the layouts. In poll
	// mode, or without a stored position, there is no binlog to decode.
	if p.columnsStored || p.tail != nil || p.reader.Binlog == nil || p.previous.Position == nil {
		return
	}

	p.columnsStored = true
	ctx, cancel := context.WithTimeout(ctx, columnsTimeout)
	defer cancel()
	columns, err := p.reader.ColumnsAt(ctx, p.previous.Position, p.previous.Columns)
	if err != nil {
		p.opts.Logger.Debug("the audit cannot look up columns yet", "err", err)
		return
	}

	p.previous.Columns = columns
	p.withLock(func() { p.state.Columns = columns })
	p.relay.Save()
}

// readBinlog adds the INSERTs between the previous pass and p.position to the comparison. ctx must outlive the pass,
// because the binlog reader stays open for the next pass.
func (p *pass) readBinlog(ctx context.Context) (err error) {
	// There is nothing to read in poll mode, or if the previous pass stored no position to start from.
	if p.position == nil || p.previous.Position == nil {
		return nil
	}

	// Count the rows that a reset of the binlog may hide. Then let the binlog reader start on a server that no longer has
	// certain transactions, which the relay knows to contain no outbox rows.
	p.recordReplacedBinlog()
	if p.relay.Servers != nil {
		p.reader.AllowForgottenTransactions(p.relay.Servers())
	}

	if p.tail == nil || p.tailAddress != p.reader.Login.At() {
		p.closeTail()
		if p.tail, err = p.reader.OpenTail(ctx, p.previous.Position, p.previous.Columns); err != nil {
			return err
		}
		p.tailAddress = p.reader.Login.At()
	}

	var skipped map[string]bool
	p.withLock(func() { skipped = maps.Clone(p.skips.positions) })
	p.tail.OnUnreadable = func(l loss.Loss) {
		if l.Reason == loss.Purged { // the original text describes the relay's reader, not the audit's
			l.Detail = whyBinlogPurged
		}
		p.recordUnreadBinlog(l.Detail)
	}
	err = p.tail.ReadThrough(p.position, func(row *outboxread.Row) error {
		if len(skipped) > 0 && skipped[row.FullPosition()] {
			p.skipped[p.idOf(row)] = true
		}
		return p.addRow(row)
	})

	// A SourceError means that a part of the binlog is unreadable, and would halt a relay. The relay has already moved
	// past that part, for example after an operator's skip, so a retry would not help. Report the part as unknown, and
	// assume that it may contain UPDATEs.
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok {
		why := halt.Detail
		if halt.Reason == binlog.ReasonPurged {
			why = whyBinlogPurged
		}
		p.recordUnreadBinlog(why)
		p.window.HasUpdates = true
		p.columnsStored = false
		p.closeTail()
		return nil
	} else if err != nil {
		return err
	}

	// Updated also resets its result, so a later call covers only what is read after this point.
	p.window.HasUpdates = p.tail.Updated()
	// A record without an id is attributed to a row by its GTID, so list the transactions of this pass. If anything is
	// unchecked, the binlog may have been replaced and its GTIDs reused, so the list is left unset. No such record then
	// counts as proof of delivery.
	if p.unchecked.rows == 0 {
		p.window.Transactions = gtid.Minus(p.executed, p.previous.Position)
		p.window.Transactions.AddSet(&p.earlierTransactions)
	}
	// Store the position at which the binlog reader now is, together with the column layouts that belong to it.
	p.position, p.columns, err = p.tail.Position()
	return err
}
