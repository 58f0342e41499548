package binlog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

// StartOptions configure FirstPosition.
type StartOptions struct {
	Name      string          // the relay's name
	Login     mysqlconn.Login // Address is replaced by each of Addresses in turn
	Addresses []string        // candidates, tried in order
	Primary   bool            // as Options.Primary
	Start     string          // latest, earliest, a time in RFC 3339, or a position (see Conn.Resolve)
	// SkipUnknownXA is the Options.SkipUnknownXA of the Reader that will follow. It affects only a warning's text.
	SkipUnknownXA bool
	// XAWait bounds how long a start at latest waits for XA branches that are already prepared; 0 means 10 s.
	XAWait time.Duration
	Logger *slog.Logger // nil: nothing is logged
	// Tables are those of Options.Tables. With them the position comes from the server that a Reader would prefer.
	Tables []catalog.TableName
	// Early takes the latest position even if binlog_format or a missing privilege on MariaDB will halt the Reader, so
	// that the rows from during that halt are read. A snapshot must not start from such a position.
	Early bool
	// AfterHoles makes earliest start after the last missing file of Login.BinlogDir, at Conn.OldestBinlogTime.
	// Otherwise it starts at the oldest file, and a Reader halts at the hole.
	AfterHoles bool
	// Servers, if not nil, receives the Options.Servers that belong with the position.
	Servers *json.RawMessage
}

// FirstPosition returns the position for a Reader without a checkpoint: what was executed (latest), what was purged
// (earliest), the position at a time, or a given position, which must contain what was purged. The latest position
// omits the PREPAREs of pending XA branches, so that their rows arrive with their XA COMMIT.
//
// It retries until a server responds or ctx ends. It fails early if every server of a round returns a *SourceError or a
// permanent *ConnectError.
func FirstPosition(ctx context.Context, o StartOptions) (*gtid.Set, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	o.XAWait = cmp.Or(o.XAWait, xaWait)

	rotation := NewTour(o.Login, o.Addresses)
	f := startFinder{opts: o}
	choice := startChoice{accepted: servercheck.Warning}
	for attempt := 0; ; attempt++ {
		if fresh, _ := rotation.Fresh(); fresh {
			choice.nextRound(o.Start)
		}
		f.login = rotation.Next(ctx)
		set, err := f.tryServer(ctx, &choice)
		if err == nil {
			return set, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}

		// No other server would help with a value that cannot be parsed.
		if errors.As(err, new(*startError)) {
			return nil, err
		}
		permanent := isPermanent(err) || isPermanentConnectError(err)
		if !permanent {
			choice.undecided++
		}
		if err := rotation.Failed(err, permanent); err != nil {
			return nil, err
		}

		if attempt == 0 {
			o.Logger.Warn("cannot read from the source; retrying", "err", err)
		}
		if err := backoff.Sleep(ctx, backoff.Delay(attempt+1, minBackoff, maxBackoff)); err != nil {
			return nil, err
		}
	}
}

// startChoice finds the healthiest server. The first round accepts only a healthy one. Each later round accepts the
// best rank that the round before has passed over, so a stale replica is used only if nothing better responds.
type startChoice struct {
	accepted   servercheck.Severity   // the worst rank that this round accepts
	passedOver []servercheck.Severity // in this round
	undecided  int                    // servers of this round that were passed over or had a transient error
}

// nextRound lowers the demands for the next round. As the last resort it accepts even a server with a filter, because
// only a checkpoint can remember that filter. A start at earliest first waits for the unreachable servers, whose
// binlogs may go back further.
func (c *startChoice) nextRound(start string) {
	if len(c.passedOver) > 0 {
		best := slices.Min(c.passedOver)
		awaitsOthers := start == "earliest" && c.undecided != len(c.passedOver)
		if best < servercheck.Unusable || !awaitsOthers {
			c.accepted = best
		}
	}
	c.passedOver, c.undecided = nil, 0
}

// startError means that source.start cannot be parsed.
type startError struct{ err error }

func (e *startError) Error() string { return "source.start: " + e.err.Error() }
func (e *startError) Unwrap() error { return e.err }

// tryServer returns the first position on the server of f.login, unless that server is unusable or choice passes it
// over.
func (f *startFinder) tryServer(ctx context.Context, choice *startChoice) (*gtid.Set, error) {
	c, err := Dial(ctx, f.login)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	s, err := c.Server(f.login.At())
	if err != nil {
		return nil, err
	}

	// StartOptions.Early tolerates two halts. One is a MariaDB account that may not list the binlogs: gtid_binlog_state
	// needs no privilege, so s.Executed is known anyway. The other is the wrong binlog_format.
	early := f.opts.Early && f.opts.Start == "latest"
	unlisted := early && c.MariaDB() && s.denied != nil && s.denied.Reason == ReasonPrivilege
	if unlisted {
		s.denied = nil
	}
	err = c.Delivers(s, nil, f.opts.Primary)
	halt, halts := errors.AsType[*SourceError](err)
	if tolerated := early && halts && halt.Reason == ReasonFormat; err != nil && !tolerated {
		return nil, err
	}

	// Delivers has left out the filters on the tables. Here they only affect the server's rank.
	report, err := c.checkServer(s, f.opts.Tables, f.opts.Primary)
	if err != nil {
		return nil, err
	}
	if own := rank(report); own > choice.accepted {
		choice.passedOver = append(choice.passedOver, own)
		return nil, tryOthersFirst(findingAt(s, servercheck.Worst(report.Findings)))
	}

	if s.Format != "ROW" {
		f.opts.Logger.Warn("taking the start position although binlog_format is not ROW; each write that is logged as a "+
			"statement from now on may halt the relay",
			"hint", stepsNewPosition.After("if there are many, fix the format and then ").Line())
	}

	set, ended := s.Executed, int64(0)
	if !unlisted {
		// The clock is read before the position is taken, so every transaction after the position commits after this time.
		if f.opts.Start == "latest" && f.opts.Servers != nil {
			c.ReadClock(ctx, s)
			ended = s.clock
		}
		// A position of file offsets must name its server and its file, unless find has added them already.
		if set, err = f.find(ctx, c, s); err == nil && set.Origin().File == 0 {
			err = c.tieToBinlog(ctx, s, set)
		}
	}
	if err == nil && f.opts.Servers != nil {
		*f.opts.Servers, err = f.serversFor(ctx, c, s, set, ended)
	}
	return set, err
}

// serversFor returns the Options.Servers that belong with a first position on s. ended becomes positionTime.Ended.
func (f *startFinder) serversFor(
	ctx context.Context, c *Conn, s *Server, position *gtid.Set, ended int64,
) (json.RawMessage, error) {
	var memory serverMemory
	memory.tieTo(s)
	if f.opts.Start == "latest" || s.Executed.ContainsSet(position) { // an operator's position may lie ahead
		c.ReadClock(ctx, s)
		memory.Timed = s.newPositionTime(position)
		if memory.Timed != nil {
			memory.Timed.Ended = ended
		}
	}
	return memory.encode()
}

// earliest returns the position before the oldest binlog, on s or in Login.BinlogDir.
func (f *startFinder) earliest(ctx context.Context, c *Conn, s *Server) (_ *gtid.Set, err error) {
	var start *fileHead
	if f.opts.AfterHoles {
		start, err = c.archiveHeadBefore(ctx, s, time.Time{})
	} else {
		start, err = c.archiveEarliest(ctx, s)
	}
	if start == nil {
		return s.Purged, err
	}
	return start.position, nil
}

// find returns the position that StartOptions.Start means on s.
func (f *startFinder) find(ctx context.Context, c *Conn, s *Server) (*gtid.Set, error) {
	switch f.opts.Start {
	case "latest":
		set, err := f.latestPosition(ctx, c, s)
		if err != nil {
			return nil, err
		}
		return set, f.awaitVisible(ctx, c, s)
	case "earliest":
		return f.earliest(ctx, c, s)
	}

	if t, err := time.Parse(time.RFC3339, f.opts.Start); err == nil {
		return c.PositionAt(ctx, s, t)
	}

	set, err := gtid.ParseSet(f.opts.Start)
	if err != nil {
		return nil, &startError{err}
	}
	if set, err = c.Resolve(ctx, s, set); err != nil {
		return nil, err
	}
	if err := c.CanStart(ctx, s, set); err != nil {
		return nil, err
	}
	return set, nil
}

// CanStart returns a *SourceError if a first start at a position needs purged transactions, and Login.BinlogDir has
// none of them. If it has some, a Reader publishes those and halts at the hole.
func (c *Conn) CanStart(ctx context.Context, s *Server, position *gtid.Set) error {
	orSnapshot := problem.Steps{
		problem.Do("otherwise set source.start to snapshot to publish the rows that are still in the outbox tables"),
		stepFindDeleted,
	}

	gap := gtid.Minus(s.Purged, position)
	if gap.IsEmpty() {
		return nil
	}
	if c.Login().BinlogDir == "" {
		halt := &SourceError{
			Reason: ReasonPurged, Retry: true,
			Detail: fmt.Sprintf("the server at %s has purged transactions that source.start does not include: %s", s.Address,
				gap),
		}
		return halt.advise(problem.Hint(textArchive), orSnapshot)
	}

	_, err := c.dryRunArchive(ctx, s, position, Place{})
	hole, ok := errors.AsType[*SourceError](err)
	if !ok {
		return err
	}
	// If only a part of the gap is missing, the archive has something to start with.
	if hole.Reason == ReasonPurged && hole.Missing != nil && !hole.Missing.ContainsSet(gap) {
		return nil
	}

	// The usual advice is fix or source.on_gap. Both need a checkpoint, so a snapshot is advised in their place.
	steps := hole.Advice()
	if i := slices.Index(steps, stepsGapTables[0]); i >= 0 {
		_ = hole.advise(steps[:i], orSnapshot, steps[i+len(stepsGapTables):])
	}
	return hole
}

// Resolve returns the position that an operator means by a set, and makes s.Executed and s.Purged comparable with it.
// A file offset is verified and tied to the server. A GTID of MariaDB gains the transactions that other servers
// generated before it in its domain, for which Resolve may read one binlog file.
func (c *Conn) Resolve(ctx context.Context, s *Server, typed *gtid.Set) (*gtid.Set, error) {
	if err := c.checkKind(s, typed); err != nil {
		return nil, err
	}
	position := typed.Clone()
	switch typed.Kind() {
	case gtid.KindFile:
		if err := c.hasOffsets(ctx, s, position); err != nil {
			return nil, err
		}
		s.useOffsets()
		return position, c.tieToBinlog(ctx, s, position)
	case gtid.KindMariaDB:
		for _, newest := range newestByDomain(typed) {
			if err := c.addPredecessors(ctx, s, position, newest); err != nil {
				return nil, err
			}
		}
	}
	return position, nil
}

// addPredecessors adds the transactions that precede id in its MariaDB domain, for the servers that the position does
// not name. For example, an operator types 0-2-150 after a failover from server 1 at 0-1-100. The position then needs
// server 1's transactions too, or the Reader would take them for unread.
func (c *Conn) addPredecessors(ctx context.Context, s *Server, position *gtid.Set, id gtid.GTID) error {
	unnamed := new(gtid.Set)
	for g := range s.Executed.Ranges() {
		if domainOf(g.UUID) == domainOf(id.UUID) && gtid.Intersect(position, generatedBy(g.UUID)).IsEmpty() {
			unnamed.AddRange(g)
		}
	}
	if unnamed.IsEmpty() || !s.Executed.Contains(id) {
		return nil
	}

	// Outside gtid_strict_mode, the numbers need not follow the order of the binlog. So the file of id is read up to id.
	file, found, err := c.newestFileWhere(ctx, func(file string) (bool, error) {
		before, err := c.previousGTIDs(ctx, file)
		return err == nil && !before.Contains(id), err
	})
	if err != nil {
		return err
	}
	before, err := c.scanFrom(ctx, s, file, func(at scanPoint) bool { return at.position.Contains(id) })
	if err != nil {
		return err
	}

	// The scan counts everything that is purged as read, so a higher number precedes id only if the binlog shows that.
	for g := range gtid.Intersect(before, unnamed).Ranges() {
		seenInBinlog := found && !s.Purged.Contains(gtid.GTID{UUID: g.UUID, Number: g.Last})
		if g.Last < id.Number || seenInBinlog {
			position.AddRange(g)
		}
	}
	return nil
}
