package binlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
)

// When an operator or a policy skips a halt, the Reader may leave outbox rows unread. This file describes those rows as
// a loss.Loss, with a range of commit times that tells a later repair which rows to check. A range that is too narrow
// would make the repair miss rows, so a bound that is not certain is left zero.

// reportLoss tells the caller that the Reader may be skipping rows. It does nothing if l is nil, or in a scanner.
func (r *Reader) reportLoss(l *loss.Loss) {
	if l != nil && !r.isScanner {
		r.rowless.nextMayHaveRows = true
		r.opts.Lost(*l)
	}
}

// lossAt returns the loss of one transaction. Some servers log whole seconds.
func lossAt(commitMicros int64, detail string) *loss.Loss {
	l := &loss.Loss{Reason: loss.Skipped, Detail: detail}
	if commitMicros != 0 {
		l.From = time.UnixMicro(commitMicros)
		l.To = l.From.Truncate(time.Second).Add(time.Second)
	}
	return l
}

// reportStatementLoss reports that the open transaction has a statement-format write, which the policy ignores.
func (r *Reader) reportStatementLoss() {
	r.reportLoss(lossAt(r.current.commitMicros, "transaction "+r.openGTID()+
		" has a statement-format write, whose rows are not in the binlog (source.on_statement_write: ignore)"))
}

// lastCommit returns when the last transaction that was read committed, or zero if that is unknown. It serves as a
// lower bound for the transactions that follow in the binlog.
func (r *Reader) lastCommit() time.Time {
	if !r.gtids.hasSample() {
		return time.Time{}
	}
	return time.UnixMicro(r.gtids.location.Micros)
}

// commitLowerBound returns a time before which none of the unread transactions committed, or zero if none is known.
// That time is lastCommit, unless the transactions come from another server or lie between transactions that were read.
func (r *Reader) commitLowerBound(unread *gtid.Set) time.Time {
	for g := range unread.Ranges() {
		if !sameOrigin(g.UUID, r.gtids.location.Last.UUID) {
			return time.Time{}
		}
	}
	if !interiorGaps(r.gtids.seen, unread).IsEmpty() {
		return time.Time{}
	}
	return r.lastCommit()
}

// commitUpperBound returns a time by which all the purged transactions had committed, or zero if none is known. That
// time is the creation of the server's oldest binlog, provided that the header of that file lists the transactions.
func (c *Conn) commitUpperBound(ctx context.Context, s *Server, purged *gtid.Set) time.Time {
	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return time.Time{}
	}
	before, err := c.positionBefore(ctx, purged.Kind(), files[0].name)
	if err != nil || !before.ContainsSet(purged) {
		return time.Time{}
	}
	created, err := c.fileCreated(ctx, s, files[0].name)
	if err != nil || created == 0 {
		return time.Time{}
	}
	return time.Unix(int64(created)+1, 0)
}

// describeUnread sets Unread for a *SourceError that can be skipped, unless the code that created the error has done
// so. A narrow range of commit times lets a later repair check fewer rows.
func (r *Reader) describeUnread(err error) {
	e, ok := errors.AsType[*SourceError](err)
	// A divergence (Lost) is about transactions that were read. The code that found it has decided whether unread rows may
	// be gone too, so a nil Unread is deliberate there.
	if !ok || e.Unread != nil || e.Lost != nil {
		return
	}
	what := func(name string) string {
		return fmt.Sprintf("the relay skipped %s without reading it (%s)", name, e.Reason)
	}
	switch {
	case e.Missing != nil: // a skip adds these unread transactions to the position
		e.Unread = &loss.Loss{Reason: loss.Skipped, Detail: what(e.Missing.String()), From: r.commitLowerBound(e.Missing)}
	case e.At != "":
		e.Unread = &loss.Loss{Reason: loss.Skipped, Detail: what("the binlog at " + e.At), From: r.lastCommit()}
	case e.GTID == "":
		// The halt identifies nothing that could be skipped.
	case e.Reason == ReasonIncident:
		// An incident is logged after the events that were lost, so its own time is no lower bound for them.
		e.Unread = &loss.Loss{Reason: loss.Skipped, Detail: what(e.GTID), From: r.lastCommit()}
	case e.GTID == r.openGTID() && e.Reason != ReasonUnknownXA:
		e.Unread = lossAt(r.current.commitMicros, what("transaction "+e.GTID))
	default:
		// No time is known. In particular, the rows of an XA branch are written at one time and committed at another.
		e.Unread = &loss.Loss{Reason: loss.Skipped, Detail: what("transaction " + e.GTID)}
	}
}

// divergedError returns the halt for a server that does not have lost, which is a part of the position read. The halt
// gets a possible loss (Unread) in two cases. The server may reuse the lost GTIDs, so its binlog was reset or restored,
// or it shares no transaction with the position.
//
// Otherwise the server looks like a replica that was promoted too early. Such a server still has all its own rows in
// its binlog, so continuing there skips nothing.
func divergedError(s *Server, report *servercheck.Report, read, lost *gtid.Set) *SourceError {
	e := &SourceError{
		Reason: ReasonDiverged, Lost: lost, Steps: problem.Hint(hintDiverged), writable: !s.ReadOnly,
		Detail: fmt.Sprintf("the server at %s is missing transactions that the relay has already read: %s", s.Address,
			lost),
	}
	switch {
	case mayReuseGTIDs(s, report, lost):
		e.advise(stepsRewritten).Unread = rewrittenLoss(s)
	case lost.ContainsSet(read):
		_ = e.advise(stepsUnrelated)
		e.Unread = &loss.Loss{
			Reason: loss.OtherServer,
			Detail: "the relay continued on the server at " + s.Address + ", which shares no transaction with its position",
		}
	}
	return e
}

func rewrittenLoss(s *Server) *loss.Loss {
	return &loss.Loss{
		Reason: loss.BinlogReset, Detail: "the binlog of the server at " + s.Address + " was reset, restored or cut off",
	}
}
