package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/mark"
)

const (
	// markingPoll is how often a pump that waits for marking looks again.
	markingPoll = 10 * time.Millisecond
	// markingGrace is how long a stop waits for marking. The next session does the rest.
	markingGrace = time.Second
)

// prepareMarking creates the session's marker and cleaner, if it has any. It must precede the first save.
func (s *session) prepareMarking(c *checkpoint.Checkpoint) (err error) {
	o := s.o.AfterPublish
	if o == nil {
		return nil
	}
	if s.cleaner = mark.NewCleaner(o); o.OpenReader != nil {
		s.marker, err = mark.New(o, c)
		s.saver.marker, s.poison.marker = s.marker, s.marker
	}
	return err
}

// startMarking runs them until ctx ends.
func (s *session) startMarking(ctx context.Context, wg *sync.WaitGroup) {
	if s.cleaner != nil {
		wg.Go(func() { s.cleaner.Run(ctx, s.mayMark) })
	}
	if s.marker != nil {
		wg.Go(func() { s.marker.Run(ctx, s.mayMark) })
	}
}

func (s *session) mayMark() bool { return s.allowed() && s.pausing.paused().IsZero() }

// finishMarking marks the rows that a stopping session has published. It waits for all of them if the session has
// caught up under UntilCaughtUp, and only briefly once ctx has ended.
func (s *session) finishMarking(ctx, work context.Context) error {
	if s.marker == nil || ctx.Err() != nil && !s.mayMark() {
		return nil
	}
	grace, cancel := context.WithCancel(work)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(markingGrace, cancel) })()
	if err := s.marker.Drain(grace, s.mayMark); err != nil && ctx.Err() == nil {
		return fmt.Errorf("all rows are published, but not all are marked or deleted yet: %w", err)
	} else if err != nil {
		s.log.Info("stopping with published rows that are not marked or deleted yet; the next start continues")
	}
	return nil
}

// markingSink is a Sink whose Stats include the errors of marking.
type markingSink struct {
	Sink
	marker  *mark.Marker // may be nil
	cleaner *mark.Cleaner
	reading *progress
}

// Stats implements Sink.
func (s markingSink) Stats() SinkStats {
	stats := s.Sink.Stats()
	warn := func(what string, err error) {
		if err != nil {
			stats.Warnings = append(slices.Clip(stats.Warnings), what+": "+Sentence(err))
		}
	}
	warn("cannot apply after_publish.retention", s.cleaner.Err())
	if s.marker == nil {
		return stats
	}
	ofBinlog, ofSnapshot := s.marker.Errors()
	warn("cannot mark or delete published rows", cmp.Or(ofBinlog, ofSnapshot))
	if errors.Is(ofBinlog, mark.ErrNoEffect) {
		stats.Stalled = append(stats.Stalled, "published rows cannot be marked: "+Sentence(ofBinlog))
	}
	if ofSnapshot != nil && s.reading.inSnapshot.Load() && s.marker.SnapshotFull() {
		stats.Stalled = append(stats.Stalled, "the snapshot is waiting for its rows to be marked: "+Sentence(ofSnapshot))
	}
	return stats
}

// tellMarker reports a step of the source, before its rows are published.
func (p *pump) tellMarker(ctx context.Context, tx *binlog.Transaction) error {
	if server, _, _ := p.source.Source(); server != p.server {
		p.server = server
		p.marker.Connected(p.source.Status().Login, gtid.Minus(server.Purged, p.tracker.Position().Set))
	}
	if !tx.HasRows {
		return nil
	}
	p.marker.Read(tx.CommitMicros)
	return p.awaitMarker(ctx, p.marker.Crowded)
}

// awaitMarker blocks while full returns true. It asks for checkpoints, since only stored rows are marked.
func (p *pump) awaitMarker(ctx context.Context, full func() bool) error {
	for full() {
		p.sink.Flush()
		notify(p.saver.wanted)
		if err := backoff.Sleep(ctx, markingPoll); err != nil {
			return err
		}
	}
	return nil
}

// forget removes transactions that the source has lost from the position. A marker must lose them at the same moment,
// or it would take new transactions with these GTIDs for published ones.
func (p *pump) forget(ctx context.Context, lost *gtid.Set) error {
	if p.marker != nil {
		if err := p.progress.waitRoom(ctx, 1, p.sink); err != nil {
			return err
		}
		if c := p.committer; c != nil {
			select {
			case c.busy <- struct{}{}:
				defer func() { <-c.busy }()
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		p.saver.mu.Lock()
		defer p.saver.mu.Unlock()
		p.marker.Forget(lost)
	}
	p.progress.advanced(p.tracker.Forget(lost))
	return nil
}
