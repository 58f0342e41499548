package binlog

import (
	"context"
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// flavor is how a kind of server names its transactions and resumes a dump. A position consists of MySQL GTIDs, MariaDB
// GTIDs or file offsets. All three are held in a gtid.Set, and a flavor has the code that differs between them. No
// method is called per row.
type flavor interface {
	// align makes the sets of s comparable with the Reader's position.
	align(ctx context.Context, c *Conn, s *Server) error
	// replaced returns the part of the position that the server's GTID sets include although the server has lost it, as
	// when the server has reused those GTIDs for other transactions.
	replaced(ctx context.Context, c *Conn, s *Server, report *servercheck.Report) (*gtid.Set, error)
	// startDump requests the binlog after the Reader's position.
	startDump(ctx context.Context, c *Conn, s *Server) error
	// beginTx opens a transaction at its first event.
	beginTx(ev *wire.Event) error
	// extraNumbers returns the numbers that the open transaction adds to the position besides its GTID, so that they do
	// not look unread. With file offsets those are its other bytes. On MariaDB, if server 2 logs 0-2-7 and then 0-2-10,
	// the second transaction also adds 0-2-8 and 0-2-9, whose numbers other servers used. The call may advance the
	// flavor's state, so it is made once, at the end of a transaction with hasExtraNumbers.
	extraNumbers() gtid.Range
	// otherEvent handles a FORMAT_DESCRIPTION, PREVIOUS_GTIDS or INCIDENT.
	otherEvent(ev *wire.Event) error
	// review handles the result of a periodic check, between transactions. An error ends the dump.
	review(s *Server) error
}

const gtidModeOn = "ON"

// positionKind returns the kind of a position that is taken on s now.
func (c *Conn) positionKind(s *Server) gtid.Kind {
	switch {
	case c.MariaDB():
		return gtid.KindMariaDB
	case c.Login().FilePositions && s.GTIDMode != gtidModeOn:
		return gtid.KindFile
	}
	return gtid.KindMySQL
}

// checkKind refuses a position that means nothing on s. File offsets stay valid when the server is switched to GTIDs.
func (c *Conn) checkKind(s *Server, position *gtid.Set) error {
	have, want := position.Kind(), c.positionKind(s)
	switchedToGTIDs := have == gtid.KindFile && want == gtid.KindMySQL
	if position.IsEmpty() || have == want || switchedToGTIDs {
		return nil
	}
	halt := &SourceError{
		Reason: ReasonPositionKind, Retry: true,
		Detail: fmt.Sprintf("the position %s is of kind %s, but the server at %s needs one of kind %s",
			position, have, s.Address, want),
	}
	return halt.advise(problem.Hint("use the same server and gtid_mode as when the position was saved"),
		stepsNewPosition.After("or "))
}

// chooseFlavor prepares the Reader for a connection to s.
func (r *Reader) chooseFlavor(ctx context.Context, c *Conn, s *Server) error {
	if err := c.checkKind(s, r.gtids.seen); err != nil {
		return err
	}
	switch kind := c.positionKind(s); {
	case kind == gtid.KindMariaDB:
		if _, same := r.flavor.(*mariaDBFlavor); !same {
			r.flavor = &mariaDBFlavor{reader: r, mismatches: map[gtid.UUID]positionChange{}}
		}
	case kind == gtid.KindFile, r.gtids.seen.Kind() == gtid.KindFile:
		r.flavor = &fileFlavor{reader: r}
	default:
		r.flavor = mysqlFlavor{r}
	}
	return r.flavor.align(ctx, c, s)
}

// openTx is the part of beginTx that file positions and MariaDB share.
func (r *Reader) openTx(ev *wire.Event, id gtid.GTID) error {
	if r.current.open {
		return r.unexpectedEvent("transaction %s begins inside the previous one", id)
	}
	if r.dump.gate != nil && ev.ServerID != r.dump.server.id {
		if err := r.dump.gate.admit(id); err != nil {
			return err
		}
	}
	r.noteStreaming()
	r.gtids.lastGTIDEvent.GTID = id
	r.current.begin(&r.gtids.lastGTIDEvent, ev.Timestamp)
	r.current.resent = r.gtids.seen.Contains(id)
	return nil
}

// addWithoutRows adds numbers that carry no rows to the Reader's position and to the next result. Numbers that the
// Reader has already are left out of that result, because they may be the PREPARE of an XA branch, which the caller's
// position must not gain before the branch ends.
func (r *Reader) addWithoutRows(numbers *gtid.Set) {
	if r.gtids.seen.ContainsSet(numbers) {
		return
	}
	for g := range gtid.Minus(numbers, r.gtids.seen).Ranges() {
		r.pending.add(g)
	}
	r.gtids.seen.AddSet(numbers)
	r.rowless.nextMayHaveRows = true // their rows may have been read under another name
	if r.pending.micros == 0 {
		r.pending.micros = r.gtids.location.Micros // so that the checkpoint keeps its sample
	}
}

func single(g gtid.GTID) gtid.Range {
	return gtid.Range{UUID: g.UUID, Tag: g.Tag, First: g.Number, Last: g.Number}
}

func setOf(ranges ...gtid.Range) *gtid.Set {
	set := new(gtid.Set)
	for _, g := range ranges {
		set.AddRange(g)
	}
	return set
}

// partOf returns the members of a set that are of one kind.
func partOf(set *gtid.Set, kind gtid.Kind) *gtid.Set {
	part := new(gtid.Set)
	for g := range set.Ranges() {
		if g.UUID.Kind() == kind {
			part.AddRange(g)
		}
	}
	return part
}
