package binlog

import (
	"context"
	"crypto/rand"
	"errors"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
)

// scanAttempts is how many failures in a row end a scan. It uses one server, and the relay may have others.
const scanAttempts = 3

// scanner is a Reader that only searches the binlog. It keeps no rows, needs no columns and reports no loss. It leaves
// the server checks to its caller.
type scanner struct{ *Reader }

// scanTargets are what a scanner looks for besides transactions.
type scanTargets struct {
	inserts []catalog.TableName // tables or patterns; see scanPoint.inserted
	ddl     *ddlScan            // collects schema changes; may be nil
}

// scanPoint is the state of a scan between two events. Its pointers are valid until the next event.
type scanPoint struct {
	position *gtid.Set   // after the last complete transaction
	event    *wire.Event // the last one read
	inserted bool        // that event inserted into a table of scanTargets.inserts

	// These describe the latest transaction.
	open            bool // its end has not been read
	resent          bool // the position had it already
	gtid            gtid.GTID
	commitMicros    int64
	immediateMicros int64 // its commit time on this server, or 0
}

// scanOptions returns the usual options for a scan of one server after a position.
func scanOptions(l mysqlconn.Login, from *gtid.Set) Options {
	return Options{
		Name: "search " + rand.Text(), Login: l, Addresses: []string{l.Address}, Start: from,
		IgnoreStatementWrites: true, SkipUnknownXA: true, RowLimit: maxTableMap,
	}
}

// newScanner returns a scanner, without connecting. o.Name must differ from every relay's name, because the scanner
// would otherwise end that relay's dump.
func newScanner(o Options, targets scanTargets) (scanner, error) {
	r, err := newReader(o)
	if err != nil {
		return scanner{}, err
	}
	r.isScanner = true
	r.watched = newWatched(targets.inserts)
	r.columns.ddlScan = targets.ddl
	return scanner{r}, nil
}

func (r scanner) point() scanPoint {
	return scanPoint{
		position: r.gtids.seen, event: &r.buf.event, inserted: r.inserted,
		open: r.current.open, resent: r.current.resent, gtid: r.current.gtid,
		commitMicros: r.current.commitMicros, immediateMicros: int64(r.gtids.lastGTIDEvent.ImmediateCommit),
	}
}

// scan handles the events of s until done or the end of the binlog. It calls done before each event and after the last.
func (r scanner) scan(ctx context.Context, s *Server, done func(scanPoint) bool) (err error) {
	r.ctx = ctx
	connect := func() error {
		err := r.connect(ctx)
		if err == nil && r.dump.server.UUID != s.UUID {
			return mysqlconn.ErrOtherServer
		}
		return err
	}
	if err := connect(); err != nil {
		return err
	}

	ev := &r.buf.event
	for !done(r.point()) {
		// The binlog counts as ended once the scan has everything that the server had executed at the connect.
		if !r.current.open && r.gtids.seen.ContainsSet(r.dump.server.Executed) {
			break
		}

		r.inserted = false
		if r.dump.archive != nil {
			_, err = r.archivedEvent()
		} else if err = r.dump.packets.Next(ev); err == nil {
			r.dump.advance(&ev.Header)
			_, err = r.handle(ev)
		}
		if err == nil {
			continue
		}

		// These errors only mean that reading continues in another file. Any other error ends the scan.
		hole := r.dump.archive != nil && errors.Is(err, errPositionNotLogged) // another archived file may fill it
		err = r.classifyRead(err)
		if hole || errors.Is(err, errTornFile) || errors.Is(err, errArchiveEnded) {
			r.disconnect(err)
			err = connect()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// scanFrom reads events from the start of a file until done or the end of the binlog. It returns the position after the
// last complete transaction, without the XA branches that are prepared then.
func (c *Conn) scanFrom(ctx context.Context, s *Server, file string, done func(scanPoint) bool) (*gtid.Set, error) {
	position, err := c.positionBefore(ctx, c.positionKind(s), file)
	if err != nil {
		return nil, err
	}
	position.AddSet(s.Purged)
	return c.scanAfter(ctx, s, position, done)
}

// scanAfter is scanFrom for a position.
func (c *Conn) scanAfter(ctx context.Context, s *Server, from *gtid.Set, done func(scanPoint) bool) (*gtid.Set, error) {
	r, err := newScanner(scanOptions(c.Login(), from), scanTargets{})
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if err := r.scan(ctx, s, done); err != nil {
		return nil, err
	}

	// A Reader would continue past an unverified archived file with a possible loss. A search cannot record one, so it
	// fails.
	if l := r.archive.unverifiedLossBefore(r.gtids.seen); l != nil {
		return nil, &SourceError{
			Reason: ReasonPurged, Retry: true, Detail: l.Detail,
			Steps: problem.Hint(
				"copy the missing files into source.binlog_dir, or use source.start: snapshot, which publishes the rows " +
					"that are still in the tables"),
		}
	}
	return r.committed(), nil
}
