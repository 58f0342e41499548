package relay

import (
	"context"
	"errors"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/router"
)

// noteRenames is SourceHooks.SchemaChanged.
func (s *session) noteRenames(change binlog.SchemaChange) {
	s.reportRenamedStrays(change)
	s.saver.rules.Note(change, s.o.Tables, s.tracker.Position().Set)
	for _, table := range s.straysForSource() {
		change.Retire(table)
	}
	if m, marks := s.follower.(*marking); marks {
		m.SchemaChanged(change)
	}
}

// bindRenamed binds a table whose columns may have other names than the rules use. The rename may still be unread, as
// when a new rule is deployed together with its migration.
func (p *pump) bindRenamed(ctx context.Context, t *event.Table) (*router.Binding, error) {
	b, err := p.rules.Renames().Bind(p.o.Router, t)
	if p.rules == nil || p.o.RuleHistory.Unread == nil || !errors.As(err, new(*router.ColumnError)) {
		return b, err
	}
	if p.searched != t { // an operator may skip many rows of one table
		p.pulse.enter(phaseWaiting)
		defer p.pulse.enter(phaseWorking)
		p.sink.Flush()
		unread := p.o.RuleHistory.Unread(ctx, p.tracker.Position().Set, p.o.Tables)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		p.searched = t
		p.rules.Foresee(unread.Columns)
	}
	return p.rules.Renames().Bind(p.o.Router, t)
}

// sessionRenames implements mark.Renames.
type sessionRenames struct{ s *session }

func (r sessionRenames) RenamedTo(table binlog.TableName) (now binlog.TableName, awaited bool) {
	if h := r.s.o.RuleHistory; h != nil {
		if to, awaited := h.Awaited[router.TableName(table)]; awaited {
			return binlog.TableName(to), true
		}
	}
	return r.s.saver.rules.Renames().RenamedTo(table), false
}

// transitTime allows for a heartbeat that was on its way when a statement was logged.
const transitTime = time.Second

func (r sessionRenames) KnownThrough(at time.Time) bool {
	p := r.s.progress
	if r.s.o.UntilCaughtUp && p.caughtUp.Load() {
		return true
	}
	read := time.UnixMicro(p.caughtUpAt.Load() - max(p.lastAge.Load(), 0))
	return read.Sub(at) > transitTime+r.s.currentInput().Status().ReplicaDelay
}

func (r sessionRenames) Bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	return r.s.saver.rules.Renames().Bind(rules, t)
}
