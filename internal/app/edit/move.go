package edit

import (
	"cmp"
	"context"
	"errors"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/resume"
	"outbox-relay/internal/status/stored"
)

// SetByOperator is the Instance of a checkpoint that no relay has saved since an operator set it.
const SetByOperator = "checkpoint set"

// Move is an operator's change of the position. It records a possible loss unless it can prove that it passes no
// unpublished row. The only proof is a checkpoint that contains the new position, and whose history the server still
// has. Not even an empty position is safe without one: a lost checkpoint may have held a snapshot or possible losses.
type Move struct {
	Config  *config.Config
	Old     *checkpoint.Checkpoint // nil if there is none or it cannot be read
	LoadErr error                  // of the configured store
	To      *gtid.Set
	Server  *binlog.Server // on which To was resolved, or nil

	compared bool       // Server was compared with Old
	history  *loss.Loss // what that found, or nil
	begin    time.Time  // of Server's binlog, if it has purged nothing
}

// Compare gathers the proof from the other stores and the server. After an error the move is a possible loss.
func (m *Move) Compare(ctx context.Context) error {
	if m.Server == nil {
		return nil
	}
	if errors.Is(m.LoadErr, checkpoint.ErrNotFound) { // the checkpoint may be moving to another store
		_, c := start.NewestElsewhere(ctx, m.Config, setup.RunOptions{}, start.OtherStoresTimeout)
		if c != nil && !c.Polling && c.GTIDSet.ContainsSet(m.To) && m.To.ContainsSet(c.GTIDSet) {
			m.Old = c
		}
	}
	if m.Old == nil || m.Old.Polling {
		return nil
	}
	o := binlog.Options{Start: m.Old.GTIDSet, Servers: m.Old.Servers, Place: resume.Place(m.Old)}
	o.Place.Last, o.Place.Micros = resume.Last(m.Old) // also if the checkpoint names no server
	one := *m.Config
	one.Source.Addresses = []string{m.Server.Address}
	err := setup.OnSource(ctx, &one, func(c *binlog.Conn) error {
		s, err := c.Server(c.Login().Address)
		if err == nil {
			m.history, err = c.LostHistory(ctx, s, o)
		}
		if err == nil && s.Purged.IsEmpty() {
			m.begin, err = c.OldestBinlogTime(ctx, s)
		}
		return err
	})
	m.compared = err == nil
	return err
}

// Back reports whether the old checkpoint has passed all of the new position, as far as the numbers show.
func (m *Move) Back() bool { return m.Old != nil && !m.Old.Polling && m.Old.GTIDSet.ContainsSet(m.To) }

// Loss returns the possible loss of the move, or nil if there is proof against one.
func (m *Move) Loss() *loss.Loss {
	if m.Back() && m.compared && m.history == nil {
		return nil
	}
	l := loss.Loss{Reason: loss.Skipped}
	switch {
	case m.Old == nil && errors.Is(m.LoadErr, checkpoint.ErrNotFound):
		l.Detail = "checkpoint set had no earlier checkpoint to compare the position with"
	case m.Old == nil:
		l.Detail = "checkpoint set replaced a damaged or missing checkpoint"
	case m.Old.Polling:
		l.Detail = "checkpoint set ended poll mode without publishing the pending rows"
	case m.history != nil:
		l = *m.history
	case m.Back():
		l.Reason = loss.BinlogReset
		l.Detail = "checkpoint set could not ask the server whether it was reset or replaced"
	case !m.Old.GTIDSet.IsEmpty() && gtid.Minus(m.Old.GTIDSet, m.To).Equal(m.Old.GTIDSet):
		l.Reason = loss.OtherServer
		l.Detail = "checkpoint set chose a position that shares nothing with the last one"
	default:
		l.Detail = "checkpoint set moved the position past unread transactions"
	}
	l.From = m.passesSince()
	return &l
}

// passesSince returns a time before the commits that the move may pass, or zero. The last transaction that was read
// precedes only those of its own server and history: the application may have left that server long before the relay.
func (m *Move) passesSince() time.Time {
	if m.Old == nil || m.Old.Last == nil {
		return time.Time{}
	}
	last, err := gtid.Parse(m.Old.Last.GTID)
	follows := err == nil && m.compared && (m.history == nil || m.history.Reason == loss.Purged)
	for passed := range gtid.Minus(m.To, m.Old.GTIDSet).Ranges() {
		follows = follows && passed.UUID == last.UUID
	}
	if read := m.Old.Last.CommitTime(); follows || read.Before(m.begin) {
		return read
	}
	return m.begin
}

// Checkpoint returns the checkpoint to store. It drops what holds only at the old position: remembered columns,
// partially published transactions, skips, a stall and binlog coordinates.
func (m *Move) Checkpoint() *checkpoint.Checkpoint {
	old := cmp.Or(m.Old, &checkpoint.Checkpoint{Tables: setup.NamesOf(m.Config)})
	c := &checkpoint.Checkpoint{
		Name: m.Config.Name, GTIDSet: m.To, Instance: SetByOperator, Time: time.Now(),
		Tables: old.Tables, SourceUUID: old.SourceUUID, Paused: old.Paused, Marking: old.Marking,
		Servers:      binlog.ServersAfterMove(old.Servers, m.Server, m.To),
		KafkaCluster: old.KafkaCluster, Origin: old.Origin, Retired: old.Retired, Gaps: old.Gaps,
		Audit: old.Audit, TopicIDs: old.TopicIDs, TopicOffsets: old.TopicOffsets,
		FencingToken: old.FencingToken + 1, // an instance that was frozen during a save must not undo this
	}
	stored.CopyProblems(old, c)
	if l := m.Loss(); l != nil {
		c.Losses = c.Losses.Add(*l, c.Time)
	}
	if old.Snapshot.Reading() { // its remaining rows are in no binlog
		c.Snapshot = old.Snapshot
	}
	return c
}
