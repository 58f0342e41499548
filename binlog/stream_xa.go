package binlog

import (
	"fmt"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
)

// xaState holds the prepared XA branches until they commit or roll back. The binlog has a branch as two transactions:
// the XA PREPARE with the rows, and later the XA COMMIT or XA ROLLBACK without any.
//
// For example, a branch is prepared in A:5 and commits in A:9. Until A:9, the results of Next add up to A:1-4:6-8. A
// relay that restarts from that checkpoint is sent A:5 again, and so has the rows when the XA COMMIT arrives.
type xaState struct {
	branches map[event.XABranch]*branch
	touched  map[event.XABranch]struct{} // if not nil, collects every branch that is prepared or ended
	returned *rowbuf.Log                 // rows of the committed branch that the caller is reading
}

// releaseReturned frees the rows of the branch that was returned last.
func (x *xaState) releaseReturned() {
	if x.returned != nil {
		x.returned.Discard()
		x.returned = nil
	}
}

// discard frees the rows of all branches.
func (x *xaState) discard() {
	for _, b := range x.branches {
		if b.rows != nil {
			b.rows.Discard()
		}
	}
	x.releaseReturned()
}

// committed returns the Reader's position without the prepared branches.
func (r *Reader) committed() *gtid.Set {
	position := r.gtids.seen.Clone()
	for _, b := range r.xa.branches {
		position.Subtract(setOf(b.prepared...))
	}
	return position
}

// handleXAPrepare ends a transaction at an XA_PREPARE, and holds its rows. A one-phase XA COMMIT is logged as this
// event too, and commits at once.
func (r *Reader) handleXAPrepare(body []byte) (*Transaction, error) {
	if err := r.requireTx(event.TypeXAPrepare); err != nil {
		return nil, err
	}
	p, err := event.ParseXAPrepare(body)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	if p.OnePhase {
		return r.commit(r.current.rows), nil
	}

	if r.xa.touched != nil {
		r.xa.touched[p.Branch] = struct{}{}
	}
	g := &r.current
	b := &branch{micros: g.commitMicros, updates: r.takeUpdates(), changedNonOutbox: g.changedNonOutbox}
	changed := b.micros
	if old := r.xa.branches[p.Branch]; old != nil {
		changed = min(changed, old.micros)
		// The branch ended outside the binlog (sql_log_bin=0) and its name is reused. Whether its rows were committed is
		// unknown. The new branch inherits its GTIDs.
		if old.rows != nil {
			// The unknown rows are those of the earlier PREPARE. Skipping this one would drop rows that are known.
			last := old.prepared[len(old.prepared)-1]
			earlier := gtid.GTID{UUID: last.UUID, Tag: last.Tag, Number: last.First}
			if err := r.unknownBranch(earlier, p.Branch,
				"was prepared again, but the binlog has no commit or rollback of the earlier branch"); err != nil {
				return nil, err
			}
			old.rows.Discard()
			old.rows = nil
		}
		b.prepared = old.prepared
	}

	// The branch takes over the log of rows, so the following transactions need a new one.
	if g.rows.Len() > 0 {
		if err := g.rows.Hold(); err != nil {
			return nil, err
		}
		b.rows, g.rows = g.rows, r.buf.newLog()
	}
	if g.hasExtraNumbers {
		b.prepared = append(b.prepared, r.addExtraNumbers())
	}
	b.prepared = append(b.prepared, single(g.gtid))

	r.xa.branches[p.Branch] = b
	r.countBranches(changed)

	// The Reader's own position includes the PREPARE, so that a reconnect does not read it again. The results of Next
	// leave it out, so that a restart does.
	r.gtids.seen.Add(g.gtid)
	r.closeTx()
	return nil, nil
}

// countBranches updates the metrics after a branch prepared at micros was added or removed. It scans all branches only
// if that one is the oldest.
func (r *Reader) countBranches(micros int64) {
	m := r.metrics
	m.xaPending.Set(float64(len(r.xa.branches)))
	if oldest := m.xaOldest.Load(); oldest != 0 && micros > oldest {
		return
	}
	oldest := int64(0)
	for _, b := range r.xa.branches {
		if oldest == 0 || b.micros < oldest {
			oldest = b.micros
		}
	}
	m.xaOldest.Store(oldest)
}

// handleXAStatement handles the XA statements of the stream.
func (r *Reader) handleXAStatement(text []byte) (*Transaction, error) {
	x, err := event.ParseXAStatement(text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	switch x.Verb {
	case event.XAStart:
		r.current.begun = true
		return nil, nil
	case event.XAEnd:
		return nil, nil
	}

	// The statement is an XA COMMIT or an XA ROLLBACK. Rolling back an unknown branch loses nothing.
	if r.xa.touched != nil {
		r.xa.touched[x.Branch] = struct{}{}
	}
	b := r.xa.branches[x.Branch]
	if b == nil {
		if x.Verb == event.XACommit {
			const what = "has an XA COMMIT, but its XA PREPARE was skipped or came before the relay's first position"
			if err := r.unknownBranch(r.current.gtid, x.Branch, what); err != nil {
				return nil, err
			}
		}
		return r.commit(r.current.rows), nil
	}

	// The branch has ended, so the caller's position may gain its PREPARE.
	delete(r.xa.branches, x.Branch)
	r.countBranches(b.micros)
	for _, p := range b.prepared {
		r.pending.add(p)
	}
	if x.Verb == event.XACommit {
		r.current.updates, r.current.changedNonOutbox = b.updates, b.changedNonOutbox
	}

	if b.rows == nil {
		return r.commit(r.current.rows), nil
	}
	if x.Verb == event.XARollback {
		b.rows.Discard()
		return r.commit(r.current.rows), nil
	}
	r.xa.returned = b.rows
	tx := r.commit(b.rows)
	tx.prepared = b.prepared
	return tx, nil
}

// unknownBranch halts at transaction g, or applies the user's policy, when the committed rows of a branch are unknown.
func (r *Reader) unknownBranch(g gtid.GTID, name event.XABranch, what string) error {
	if !r.opts.SkipUnknownXA {
		return &SourceError{
			Reason: ReasonUnknownXA, GTID: g.String(), Steps: problem.Hint(hintInsertAgain),
			Detail: fmt.Sprintf("XA branch %s %s, so its outbox rows are unknown (source.on_unknown_xa: halt)", name, what),
		}
	}
	r.metrics.unknownXA.Inc()
	if !r.watched.empty() {
		r.reportLoss(&loss.Loss{
			Reason: loss.Skipped, Detail: fmt.Sprintf("transaction %s has an unknown XA branch (source.on_unknown_xa: skip)", g),
		})
		r.log.Warn("skipping an XA branch; any outbox rows that it committed are not published (source.on_unknown_xa: skip)",
			"branch", name.String(), "gtid", g.String())
	}
	return nil
}

// branch is a prepared XA branch, whose rows are held until it ends.
type branch struct {
	prepared []gtid.Range // its PREPARE, which stays out of the caller's position until the end
	micros   int64        // Unix time of the PREPARE
	rows     *rowbuf.Log  // nil if it has none
	updates  UpdateWatch  // likewise

	changedNonOutbox bool // as in currentTx; the XA COMMIT is a transaction of its own, which shows no changes
}
