package binlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
)

// A server that was restored or reset assigns GTIDs a second time, and so does a replication group that was
// bootstrapped from a lagging member. Suppose that the Reader has read A:1-100, and the server is restored to A:1-90
// and commits 15 new transactions. Its GTID set looks right, but it would send only A:101-105, and never the new
// A:91-100.
//
// So every connect checks the sample, which is the last transaction read. Replication preserves a transaction's
// original commit time, so a different time means that the GTID was reused. There are three kinds of check:
//   - Resend: the Reader's main binlog dump requests the sample again (sampleToResend and compareSample). This requires
//     the MySQL server that generated the sample, because another server might not send the sample first.
//   - Probe: before the main dump, reusedGTIDs fetches the sample with a separate dump, called a probe. After a
//     mismatch in either kind of check, further probes find the first GTID that was reused.
//   - No sample: reusedSincePositionTime probes for GTIDs of the position that committed after a recorded time of the
//     server's clock. It finds nothing if no time was recorded for this position on this server.

// errSampleDiffers ends the main dump, so that the next connect can find out which GTIDs were reused.
var errSampleDiffers = errors.New("the last transaction read has another commit time on the server now")

// hasSample reports whether the last transaction read is still in the position, and its commit time is known.
func (g *gtidState) hasSample() bool {
	return g.location.Micros != 0 && g.seen.Contains(g.location.Last)
}

// sampleToResend returns the sample if the main dump can check it on this server, and otherwise the zero Place. A
// Reader that only scans the binlog (r.isScanner) does not check its sample.
func (r *Reader) sampleToResend(s *Server) Place {
	p := r.gtids.location
	if r.isScanner || !r.gtids.hasSample() {
		return Place{}
	}

	// The main dump can resend the sample only on the MySQL server that generated it, and only while that server still has
	// the GTID in its binlog.
	generatedHere := s.UUID.Kind() == gtid.KindMySQL && p.Last.UUID == s.UUID
	stillInBinlog := generatedHere && s.Executed.Contains(p.Last) && !s.Purged.Contains(p.Last)
	if !stillInBinlog {
		return Place{}
	}
	return p
}

// compareSample compares the commit time of the open transaction, which is the resent sample, with the saved time. If
// they differ, it returns errSampleDiffers and makes the next connect use probes.
func (r *Reader) compareSample() error {
	r.gtids.mustProbeReuse = r.gtids.sample.Micros != r.current.commitMicros
	r.gtids.sample = Place{}
	if r.gtids.mustProbeReuse {
		return errSampleDiffers
	}

	// connectTo has set announcedCaughtUp to hold back the report of CaughtUp until the sample is verified.
	r.dump.announcedCaughtUp = false
	return nil
}

// reusedGTIDs returns the GTIDs of the position that the server has assigned to other transactions. findDivergence
// calls it through the flavor, before the main dump starts, and treats those GTIDs as lost.
//
// If the sample is unchanged, so is everything before it, and the result is empty. Otherwise reusedGTIDs searches the
// GTIDs of the server that generated the sample. Each MySQL tag or MariaDB domain is a separate sequence of numbers,
// and is searched separately. A transaction that was read cannot have committed after the sample, so any GTID with a
// later commit time was reused. In the example above, A:100 has a new time, and a binary search finds that A:91 is the
// first GTID with a later time than the sample. The result is A:91-100.
func (r *Reader) reusedGTIDs(ctx context.Context, c *Conn, s *Server, report *servercheck.Report) (*gtid.Set, error) {
	reused, location := new(gtid.Set), r.gtids.location
	last, purged := location.Last, s.Purged.Contains(location.Last)

	// Without a sample, a time from the server's clock is used instead. With a sample, nothing is probed in three cases:
	//  1. MySQL has purged the sample. On MariaDB the search still runs, because other domains may have GTIDs in the
	//     binlog.
	//  2. The main dump will check the sample.
	//  3. The sample was read from another Galera node, whose commit times may differ from those of this node.
	switch {
	case !r.gtids.hasSample():
		return r.reusedSincePositionTime(ctx, c, s, report)
	case purged && last.UUID.Kind() != gtid.KindMariaDB,
		r.sampleToResend(s).Micros != 0 && !r.gtids.mustProbeReuse,
		report.Galera() && location.Server != s.UUID:
		return reused, nil
	}

	// Probe the sample itself. If the server cannot supply the sample's commit time, differs stays false and the search
	// below still runs, because a later time on any other GTID also shows reuse.
	own, others := possiblyReusedRanges(s, r.gtids.seen, last)
	probe := commitTimeProbe{ctx: ctx, login: c.Login(), server: s, gtids: own}
	differs := false
	if s.Executed.Contains(last) && !purged {
		micros, err := probe.commitTime(last.Number)
		if err != nil || micros == location.Micros {
			return reused, err
		}
		differs = micros != 0
	}
	// MySQL 5.7 and MariaDB log whole seconds, so a transaction in the same second as the sample may be a new one too. If
	// the sample was replaced, move the limit back to include that second. location is a copy, so the Reader's sample
	// keeps its time.
	if differs && location.Micros%1e6 == 0 {
		location.Micros--
	}

	// In each sequence, everything from the first transaction that committed after the sample was reused. Index 0 is the
	// sample's own sequence, and first is 0 if a sequence has no such transaction.
	for i, gtids := range append([]gtid.Range{own}, others...) {
		probe.gtids = gtids
		first, err := probe.firstCommittedAfter(location.Micros)
		switch {
		case err != nil:
			return reused, err
		case i == 0 && first == 0 && differs:
			// The sample was replaced, but the times do not show where the reuse began, so all candidates count as reused.
			return gtid.Intersect(setOf(append(others, own)...), r.gtids.seen), nil
		case first != 0:
			gtids.First = first
			reused.AddRange(gtids)
		}
	}
	return gtid.Intersect(reused, r.gtids.seen), nil
}

// possiblyReusedRanges returns the ranges of GTIDs to search for reuse. last is the sample's GTID. For each sequence
// (one UUID and tag) of the server that generated last, it picks the newest range that s still has in its binlog and
// that does not go beyond what was read. own is the range in the sequence of last, and goes up to last at most; it is
// zero if there is none. others are the ranges in the remaining sequences.
func possiblyReusedRanges(s *Server, read *gtid.Set, last gtid.GTID) (own gtid.Range, others []gtid.Range) {
	newest, ranges := newestBySequence(read), map[gtidSequence]gtid.Range{}
	sample := gtidSequence{last.UUID, last.Tag}
	newest[sample] = last.Number
	for g := range gtid.Minus(s.Executed, s.Purged).Ranges() {
		// Ranges ascend, so the last one that starts within what was read replaces the earlier ones.
		if source := (gtidSequence{g.UUID, g.Tag}); sameOrigin(g.UUID, last.UUID) && g.First <= newest[source] {
			g.Last = min(g.Last, newest[source])
			ranges[source] = g
		}
	}

	own = ranges[sample]
	delete(ranges, sample)
	return own, slices.Collect(maps.Values(ranges))
}

// sameOrigin reports whether the same server generates the GTIDs of both UUIDs. For MariaDB, a gtid.UUID encodes a
// domain and a server id, so only the server ids are compared.
func sameOrigin(a, b gtid.UUID) bool {
	_, first := a.Domain()
	_, second := b.Domain()
	bothMariaDB := a.Kind() == gtid.KindMariaDB && b.Kind() == gtid.KindMariaDB
	return a == b || bothMariaDB && first == second
}

// reusedGTIDsError returns the halt for a server that has lost the transactions in lost and has reused their GTIDs.
// location holds the sample, if there is one. With a sample, the halt also gets a possible loss (Unread), because the
// server may have lost unread transactions too.
func reusedGTIDsError(s *Server, report *servercheck.Report, location Place, read, lost *gtid.Set) *SourceError {
	e := divergedError(s, report, read, lost)
	if location.Micros != 0 {
		e.advise(stepsRewritten).Unread = rewrittenLoss(s)
		e.Detail = fmt.Sprintf("the server at %s has lost transactions that the relay has read and reused their GTIDs: "+
			"%s (and earlier ones, if it took new writes before %s)", s.Address, lost,
			time.UnixMicro(location.Micros).UTC().Format(time.RFC3339Nano))
	}
	return e
}

// commitTimeProbe reads the commit times of single transactions from a server's binlog. Each read opens a connection.
type commitTimeProbe struct {
	ctx    context.Context
	login  mysqlconn.Login
	server *Server
	gtids  gtid.Range // the transactions that may be probed, all of one sequence; zero for none
	// If a number does not exist, MariaDB sends the next transaction instead. onlyInRange ignores that transaction if it
	// lies beyond gtids. reusedGTIDs leaves the field false, and so accepts the next transaction's time.
	onlyInRange bool
}

// firstCommittedAfter returns the number of the first transaction in p.gtids that committed after micros, or 0 if there
// is none. The binary search assumes that commit times rise with the numbers, and treats an unknown time as not later.
// It starts with the last transaction, so it ends at once if that one is not later.
func (p *commitTimeProbe) firstCommittedAfter(micros int64) (int64, error) {
	first := int64(0)
	low, high := max(p.gtids.First, 1), p.gtids.Last
	for n := high; low <= high; n = low + (high-low)/2 {
		committed, err := p.commitTimeNear(n)
		switch {
		case err != nil:
			return 0, err
		case committed > micros:
			first, high = n, n-1
		default:
			low = n + 1
		}
	}
	return first, nil
}

// commitTimeNear returns the commit time of transaction n. If n has no usable time, it returns the time of the nearest
// of the few transactions before n that has one, or 0.
func (p *commitTimeProbe) commitTimeNear(n int64) (micros int64, err error) {
	const reach = 8
	for i := n; i >= max(p.gtids.First, n-reach) && micros == 0 && err == nil; i-- {
		micros, err = p.commitTime(i)
	}
	return micros, err
}

// commitTime returns the original commit time of transaction n in Unix microseconds. It returns 0 if the server does
// not send the transaction, or if the transaction has no time that is the same on all servers.
func (p *commitTimeProbe) commitTime(n int64) (int64, error) {
	id := gtid.GTID{UUID: p.gtids.UUID, Tag: p.gtids.Tag, Number: n}
	if id.UUID.Kind() == gtid.KindMariaDB {
		// number is the transaction that the server sent. Both values are 0 unless this server generated id, because a
		// MariaDB replica logs its own times.
		number, micros, err := mariaDBCommitTime(p.ctx, p.login, p.server, id)
		if p.onlyInRange && number > p.gtids.Last {
			micros = 0
		}
		return micros, err
	}

	c, err := redial(p.ctx, p.login, p.server)
	if err != nil {
		return 0, err
	}
	defer c.Close()

	// A dump sends every transaction that is not in the given set, so this set requests only id and the padding.
	padding := p.padding(id)
	others := gtid.Minus(p.server.Executed, padding)
	others.Remove(id)
	// Without a server id and a replica UUID, the dump stops at the end of the binlog, and the server does not disconnect
	// the Reader's main dump in its favor.
	if err := c.prepareDump(time.Second, ""); err != nil {
		return 0, err
	}
	if err := c.requestDump(shortDumpID, others); err != nil {
		return 0, err
	}

	stream := wire.NewPackets(c.Stream(), probeBufferSize, func() {})
	stream.Timeout = firstReadTimeout
	micros, err := readCommitTime(stream, id, padding, id.UUID == p.server.UUID)

	// The end of the binlog, or a transaction without a GTID, ends the dump early. Neither is a failure of the probe.
	var refused *wire.ServerError
	binlogEnded := errors.Is(err, io.EOF) && !stream.Failed
	reachedAnonymous := errors.As(err, &refused) && refused.Says(textAnonymous)
	if err == nil || binlogEnded || reachedAnonymous {
		return micros, nil
	}
	return 0, fmt.Errorf("verifying transaction %s at %s: %w", id, p.server.Address, err)
}

// padding returns up to 256 transactions after id, which are requested only to fill the server's send buffer. If id
// were requested alone, it would stay in that buffer until the server had skipped over the whole rest of its binlog.
func (p *commitTimeProbe) padding(id gtid.GTID) *gtid.Set {
	const transactions = 256
	next := single(id)
	next.Last += min(transactions, math.MaxInt64-1-id.Number)
	padding := gtid.Intersect(setOf(next), p.server.Executed)
	padding.Subtract(p.server.Purged)
	padding.Remove(id)
	return padding
}

// readCommitTime returns the commit time of id from a dump whose first transaction, apart from the padding, should be
// id. It returns 0 if another transaction comes first, or if the time is not usable.
//
// origin is true if the dump is from the server that generated id. The time is then always usable, and commitTimeOf
// falls back to the event's timestamp if the server logs no commit time. Any other server must have logged the original
// commit time, and the transaction's body must be inspected too. Each server logs its own time for a view change of
// Group Replication and for an injected empty transaction, so their times cannot be compared.
func readCommitTime(stream *wire.Packets, id gtid.GTID, padding *gtid.Set, origin bool) (micros int64, err error) {
	var ev wire.Event
	var head event.GTID
	var tags event.Tags
	for {
		if err := stream.Next(&ev); err != nil {
			return micros, err
		}

		// micros is 0 until the GTID event of id has been read.
		switch query := ev.Type == event.TypeQuery; {
		case micros == 0 && (ev.Type == event.TypeGTID || ev.Type == event.TypeGTIDTagged):
			if err := head.Parse(ev.Type, ev.Body, &tags); err != nil {
				return 0, err
			}
			if padding.Contains(head.GTID) { // a replica may commit out of order, so padding can precede id
				break
			}
			if head.GTID != id {
				return 0, nil
			}
			if origin {
				return commitTimeOf(&head, ev.Timestamp), nil
			}
			micros = int64(head.OriginalCommit)
			if micros == 0 {
				return 0, nil
			}
		case micros == 0, query && bytes.HasSuffix(ev.Body, []byte("\x00BEGIN")):
			// Skip the events before id, and the BEGIN of id.
		case ev.Type == event.TypeViewChange, query && bytes.HasSuffix(ev.Body, []byte("\x00COMMIT")):
			// id is a view change or an empty transaction.
			return 0, nil
		default:
			return micros, nil
		}

		if err := ev.Skip(); err != nil {
			return 0, err
		}
	}
}
