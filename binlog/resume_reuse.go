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
	"outbox-relay/internal/mysql/servercheck"
)

// A server that was restored or reset, and a replication group that was bootstrapped from a lagging member, assign
// GTIDs a second time. Once they have caught up in number, the GTID sets look right and a dump skips the new
// transactions. So each connect verifies the original commit time of the last transaction read, which replication
// preserves. On the server that generated it, the transaction is simply requested again with the dump. Elsewhere it
// may not be the first one to arrive, so a separate dump fetches it beforehand.

var errSampleDiffers = errors.New("the last transaction read has another commit time on the server now")

// hasSample reports whether the position includes a transaction whose commit time is known.
func (g *gtidState) hasSample() bool {
	return g.location.Micros != 0 && g.seen.Contains(g.location.Last)
}

// sampleToResend returns the place whose Last the dump should send again, or the zero Place.
func (r *Reader) sampleToResend(s *Server) Place {
	p := r.gtids.location
	if r.searching || !r.gtids.hasSample() {
		return Place{}
	}

	generatedHere := s.UUID.Kind() == gtid.KindMySQL && p.Last.UUID == s.UUID
	stillInBinlog := generatedHere && s.Executed.Contains(p.Last) && !s.Purged.Contains(p.Last)
	if !stillInBinlog {
		return Place{}
	}
	return p
}

// compareSample verifies the transaction that the dump has sent again. After a mismatch the next connect probes.
func (r *Reader) compareSample() error {
	r.gtids.mustProbeReuse = r.gtids.sample.Micros != r.group.commitMicros
	r.gtids.sample = Place{}
	if r.gtids.mustProbeReuse {
		return errSampleDiffers
	}
	r.dump.announced = false
	return nil
}

// reusedGTIDs returns the GTIDs of the position that the server has assigned to other transactions. While it has the
// sample, it has all that came before. Otherwise every domain or tag of the sample's server is searched.
func (r *Reader) reusedGTIDs(ctx context.Context, c *Conn, s *Server, report *servercheck.Report) (*gtid.Set, error) {
	reused, location := new(gtid.Set), r.gtids.location
	last, purged := location.Last, s.Purged.Contains(location.Last)
	switch {
	case !r.gtids.hasSample():
		return r.reusedSincePositionTime(ctx, c, s, report)
	case purged && last.UUID.Kind() != gtid.KindMariaDB,
		r.sampleToResend(s).Micros != 0 && !r.gtids.mustProbeReuse,
		report.Galera() && location.Server != s.UUID: // commit times are not known to be equal on all nodes
		return reused, nil
	}
	own, others := possiblyReusedRanges(s, r.gtids.seen, last)
	probe := commitTimeProbe{ctx: ctx, login: c.login(), server: s, gtids: own}
	differs := false
	if s.Executed.Contains(last) && !purged {
		micros, err := probe.commitTime(last.Number)
		if err != nil || micros == location.Micros {
			return reused, err
		}
		differs = micros != 0
	}
	if differs && location.Micros%1e6 == 0 {
		location.Micros-- // the server logs whole seconds, so all of the sample's second is suspect
	}
	for i, gtids := range append([]gtid.Range{own}, others...) {
		probe.gtids = gtids
		first, err := probe.firstCommittedAfter(location.Micros)
		switch {
		case err != nil:
			return reused, err
		case i == 0 && first == 0 && differs: // the times do not show where the histories diverge
			return gtid.Intersect(setOf(append(others, own)...), r.gtids.seen), nil
		case first != 0:
			gtids.First = first
			reused.AddRange(gtids)
		}
	}
	return gtid.Intersect(reused, r.gtids.seen), nil
}

// possiblyReusedRanges returns the newest transactions that were read and that the server can still send: up to last in its
// own sequence, which is zero if there are none, and in each other sequence of the same origin.
func possiblyReusedRanges(s *Server, read *gtid.Set, last gtid.GTID) (own gtid.Range, others []gtid.Range) {
	newest, ranges := newestBySequence(read), map[gtidSequence]gtid.Range{}
	sample := gtidSequence{last.UUID, last.Tag}
	newest[sample] = last.Number
	for g := range gtid.Minus(s.Executed, s.Purged).Ranges() {
		if source := (gtidSequence{g.UUID, g.Tag}); sameOrigin(g.UUID, last.UUID) && g.First <= newest[source] {
			g.Last = min(g.Last, newest[source])
			ranges[source] = g
		}
	}
	own = ranges[sample]
	delete(ranges, sample)
	return own, slices.Collect(maps.Values(ranges))
}

// sameOrigin reports whether one server generates the GTIDs of both UUIDs. MariaDB has one for each domain.
func sameOrigin(a, b gtid.UUID) bool {
	_, first := a.Domain()
	_, second := b.Domain()
	return a == b || a.Kind() == gtid.KindMariaDB && b.Kind() == gtid.KindMariaDB && first == second
}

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

// commitTimeProbe reads the commit times of single transactions from a server's binlog.
type commitTimeProbe struct {
	ctx         context.Context
	login       Login
	server      *Server
	gtids       gtid.Range // the transactions that may be probed; zero for none
	onlyInRange bool       // ignore a transaction after the span, which MariaDB may send for a missing number
}

// firstFileAfterGap returns the number of the first transaction of the span that committed after micros, or 0.
func (p *commitTimeProbe) firstCommittedAfter(micros int64) (int64, error) {
	first := int64(0)
	for low, high, n := max(p.gtids.First, 1), p.gtids.Last, p.gtids.Last; low <= high; n = low + (high-low)/2 {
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

// commitTimeNear is commitTime, but it falls back on the few transactions before n.
func (p *commitTimeProbe) commitTimeNear(n int64) (micros int64, err error) {
	const reach = 8
	for i := n; i >= max(p.gtids.First, n-reach) && micros == 0 && err == nil; i-- {
		micros, err = p.commitTime(i)
	}
	return micros, err
}

// commitTime returns the original commit time of transaction n, or 0 if it has none that all servers agree on.
func (p *commitTimeProbe) commitTime(n int64) (int64, error) {
	id := gtid.GTID{UUID: p.gtids.UUID, Tag: p.gtids.Tag, Number: n}
	if id.UUID.Kind() == gtid.KindMariaDB {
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
	defer c.logOut()
	padding := p.padding(id)
	others := gtid.Minus(p.server.Executed, padding)
	others.Remove(id)
	// Without a server id and a replica UUID, the dump displaces no other and ends at the end of the binlog.
	if err := c.prepareDump(time.Second, ""); err != nil {
		return 0, err
	}
	if err := c.requestDump(0, others); err != nil {
		return 0, err
	}
	stream := wire.NewPackets(c.Conn.Conn.Conn, probeBufferSize, func() {})
	stream.Timeout = firstReadTimeout
	micros, err := readCommitTime(stream, id, padding, id.UUID == p.server.UUID)
	var refused *wire.ServerError
	binlogEnded := errors.Is(err, io.EOF) && !stream.Failed
	reachedAnonymous := errors.As(err, &refused) && refused.Says(textAnonymous)
	if err == nil || binlogEnded || reachedAnonymous {
		return micros, nil
	}
	return 0, fmt.Errorf("verifying transaction %s at %s: %w", id, p.server.Address, err)
}

// padding returns transactions to request along with id, enough to fill the server's send buffer. Alone, id would stay
// in that buffer while the server skips the whole backlog after it.
func (p *commitTimeProbe) padding(id gtid.GTID) *gtid.Set {
	const transactions = 256
	next := single(id)
	next.Last += min(transactions, math.MaxInt64-1-id.Number)
	padding := gtid.Intersect(setOf(next), p.server.Executed)
	padding.Subtract(p.server.Purged)
	padding.Remove(id)
	return padding
}

// readCommitTime reads a dump whose first transaction, apart from the padding, should be id. Each server stamps a
// group's view changes and injected empty transactions with its own time, so those count only on the server that
// generated the GTID.
func readCommitTime(stream *wire.Packets, id gtid.GTID, padding *gtid.Set, origin bool) (micros int64, err error) {
	var ev wire.Event
	var head event.GTID
	var tags event.Tags
	for {
		if err := stream.Next(&ev); err != nil {
			return micros, err
		}
		switch query := ev.Type == event.TypeQuery; {
		case micros == 0 && (ev.Type == event.TypeGTID || ev.Type == event.TypeGTIDTagged):
			if err := head.Parse(ev.Type, ev.Body, &tags); err != nil {
				return 0, err
			}
			if padding.Contains(head.GTID) { // a replica may commit out of order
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
		case ev.Type == event.TypeViewChange, query && bytes.HasSuffix(ev.Body, []byte("\x00COMMIT")):
			return 0, nil
		default:
			return micros, nil
		}
		if err := ev.Skip(); err != nil {
			return 0, err
		}
	}
}
