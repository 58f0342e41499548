package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// SnapshotOptions configure [Snapshot]. MySQL and Kafka are required.
type SnapshotOptions struct {
	MySQL *sandbox.MySQL
	Kafka *sandbox.Kafka
	Build Build
	Rows  int // that exist before the first start
	Kills int // of the relay, at random moments of the snapshot
	Seed  uint64
	Load  Load
	// Servers kills or freezes MySQL now and then while the relay reads; it has to be the campaign's own.
	Servers     bool
	ExactlyOnce bool
	MySQLStore  bool
	Progress    Progress
}

// SnapshotResult is the account of a snapshot campaign.
type SnapshotResult struct {
	Outcome
	Servers  int           // kills and freezes of MySQL
	Took     time.Duration // of the snapshot, with all kills
	Read     int64         // rows read by relays that had begun to read, and in which time
	Reading  time.Duration
	Selected int64 // rows of the snapshot that counts: those of the checkpoint at its end
	Peak     int   // most memory of a relay without its binary, in bytes; 0 where it cannot be told
	Overlap  int   // rows that came from the binlog too, at most
}

// Snapshot starts a relay by a snapshot of rows that exist while others are written, kills it at random moments of
// the snapshot, and judges the whole.
func Snapshot(ctx context.Context, o SnapshotOptions) (*SnapshotResult, error) {
	s := &snapshotRun{o: o}
	site := SiteOptions{
		MySQL: o.MySQL, Kafka: o.Kafka, Label: "snap", ExactlyOnce: o.ExactlyOnce, MySQLStore: o.MySQLStore,
	}
	return &s.res, s.run(ctx, &s.res.Outcome, scenario{
		site: site, build: o.Build, seed: o.Seed, load: &o.Load,
		start: s.fill, disturb: s.kill, drain: s.drain, verify: s.verify,
	})
}

type snapshotRun struct {
	runner
	o   SnapshotOptions
	res SnapshotResult
}

func (s *snapshotRun) fill(ctx context.Context) error {
	if err := s.site.Fill(ctx, s.o.Rows, 1000); err != nil {
		return err
	}
	s.o.Progress.printf("%d rows exist", s.o.Rows)
	s.site.First = "snapshot"
	return nil
}

// kill runs relays until the snapshot has ended, and kills all but the last.
func (s *snapshotRun) kill(ctx context.Context) error {
	o := s.o
	res := &s.res
	random := rand.New(rand.NewPCG(o.Seed, 3))
	begin := time.Now()
	for life := 0; ; life++ {
		err := s.startRelay(ctx)
		if err != nil {
			return err
		}
		r := s.relay
		left := o.Kills - life
		if left <= 0 {
			if err := snapshotLife(ctx, r, res, -1); err != nil {
				return err
			}
			res.Took = time.Since(begin)
			res.Peak = max(res.Peak, peakOf(r))
			return nil
		}
		if o.Servers && random.IntN(3) == 0 {
			res.Servers++
			if err := disturb(ctx, o.MySQL, random.IntN(2) == 0); err != nil {
				return err
			}
		}
		if random.IntN(4) == 0 {
			err = live(ctx, r, time.Duration(random.IntN(200))*time.Millisecond) // often before the first row
		} else {
			// So many rows more that some are left for each kill to come.
			share := int64(o.Rows) * 3 / 4 / int64(o.Kills)
			err = snapshotLife(ctx, r, res, 1+random.Int64N(2*share+1))
		}
		if err != nil {
			return fmt.Errorf("relay %d: %w", life+1, err)
		}
		res.Peak = max(res.Peak, peakOf(r))
		r.Kill()
	}
}

// disturb kills MySQL and starts it again, or freezes it for a while.
func disturb(ctx context.Context, m *sandbox.MySQL, kill bool) error {
	if kill {
		return errors.Join(m.Kill(), m.Start(context.WithoutCancel(ctx)))
	}
	if err := m.Pause(); err != nil {
		return err
	}
	return errors.Join(pause(ctx, 2*time.Second), m.Resume())
}

// snapshotLife lets a relay read so many rows more, or to the end of the snapshot where that comes before, or is
// meant with -1.
func snapshotLife(ctx context.Context, r *Relay, res *SnapshotResult, rows int64) error {
	var first, last int64 = -1, -1
	var since, until time.Time
	defer func() {
		if first >= 0 && last > first {
			res.Read += last - first
			res.Reading += until.Sub(since)
		}
	}()
	return sandbox.Poll(ctx, func() (bool, error) {
		if !r.Running() {
			return false, fmt.Errorf("it ended by itself with code %d", r.ExitCode())
		}
		st, err := r.Status(ctx)
		if err != nil || st.Role != status.RoleActive {
			return false, nil
		}
		if st.Snapshot == nil {
			return st.Source.Connected || rows >= 0, nil
		}
		if first < 0 {
			first, since = st.Snapshot.Rows, time.Now()
		}
		last, until = st.Snapshot.Rows, time.Now()
		return rows >= 0 && last-first >= rows, nil
	})
}

func (s *snapshotRun) drain(ctx context.Context) error {
	if err := s.site.Insert(ctx, Row{Kind: "order", Key: "the-end"}); err != nil {
		return err
	}
	if err := s.site.WaitRelayed(ctx, s.relay); err != nil {
		return err
	}
	s.res.Peak = max(s.res.Peak, peakOf(s.relay))
	return nil
}

func (s *snapshotRun) verify(ctx context.Context) error {
	res := &s.res
	for _, r := range s.site.all() {
		for line := range strings.SplitSeq(r.Log(), "\n") {
			if strings.Contains(line, `msg="binlog caught up with the end of the snapshot`) {
				_, rest, _ := strings.Cut(line, " rows=")
				res.Overlap = 0 // the line has no count if no row overlapped
				_, _ = fmt.Sscan(rest, &res.Overlap)
			}
			if strings.Contains(line, `msg="snapshot ends`) {
				_, rest, _ := strings.Cut(line, " rows=")
				_, _ = fmt.Sscan(rest, &res.Selected)
			}
		}
	}
	// What was committed between the first position and the reading of its row comes a second time, from the binlog.
	rules := relaytest.Options{Restarts: s.o.Kills + 1, LateRequests: true}
	if err := s.compare(ctx, comparison{rules: rules}); err != nil {
		return err
	}
	if s.o.ExactlyOnce && res.Report.Duplicates > res.Overlap { // no kill may repeat a row
		res.failf("%d duplicates under exactly-once, where the binlog can have repeated %d rows",
			res.Report.Duplicates, res.Overlap)
	}
	if res.Peak > memoryLimit {
		res.failf("a relay had %.1f MiB", float64(res.Peak)/(1<<20))
	}
	res.addFigures(s.o)
	return nil
}

// peakOf returns the peak memory of a relay without its binary, in bytes, or 0 if it is unknown.
func peakOf(r *Relay) int {
	peak, _ := sandbox.PeakDataMemory(r.Pid())
	return peak
}

// memoryLimit is how much memory a relay may have during a snapshot, without its binary.
const memoryLimit = 30 << 20

func (r *SnapshotResult) addFigures(o SnapshotOptions) {
	r.figure("rows that existed", "%d", o.Rows)
	r.figure("kills of the relay (SIGKILL)", "%d", o.Kills)
	r.figure("kills and freezes of MySQL", "%d", r.Servers)
	r.figure("snapshot", "%d rows, %.1f s with all kills", r.Selected, r.Took.Seconds())
	r.figure("rows per second while reading", "%.0f (%d rows read, also again)",
		float64(r.Read)/r.Reading.Seconds(), r.Read)
	r.figure("peak memory without the binary", "%.1f MiB", float64(r.Peak)/(1<<20))
	r.figure("duplicates from the binlog, at most", "%d", r.Overlap)
}
