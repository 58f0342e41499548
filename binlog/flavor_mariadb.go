package binlog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// mariaDBFlavor reads MariaDB. The server's own search takes one GTID per domain and silently skips whatever is logged
// before it, such as a prepared XA branch or a replica's own write. So the dump is requested by offset, from a point
// before which everything was read, and the Reader skips the transactions that it has.
type mariaDBFlavor struct {
	reader *Reader
	// mismatches are the lost and gap sets that only a dump of a server could reveal. The next connect applies them.
	mismatches map[gtid.UUID]positionChange
	incident   string // coordinates of the incident at which the last dump ended
	torn       Place  // the file inside whose last transaction the last dump ended
	filtered   bool   // the server has filters, which leave numbers out of its binlog

	deleted *gtid.Set // the entries of deleted domains in the server's older GTID lists

	logged []gtid.GTID // for each domain and server, the last transaction before the dump's offset
	jumped gtid.Range  // the numbers that the open transaction's server left out before it
	// atStartup is what logged held at the last start of the server that the dump has passed; nil before one.
	atStartup []gtid.GTID
}

var errPositionNotLogged = errors.New("the binlog does not continue from the position")

func (f *mariaDBFlavor) align(ctx context.Context, c *Conn, s *Server) error {
	if err := f.alignDomains(s); err != nil {
		return err
	}
	if !f.reader.isScanner {
		if err := f.checkNode(ctx, c, s); err != nil {
			return err
		}
	}
	s.Executed = s.withPredecessors(f.reader.gtids.seen)
	if gap := f.mismatches[s.UUID].gap; gap != nil {
		s.Purged.AddSet(gap)
	}
	return nil
}

func (f *mariaDBFlavor) replaced(
	ctx context.Context, c *Conn, s *Server, report *servercheck.Report,
) (*gtid.Set, error) {
	f.filtered = report.Filtered()
	lost, err := f.reader.reusedGTIDs(ctx, c, s, report)
	lost.AddSet(gtid.Intersect(f.reader.gtids.seen, f.mismatches[s.UUID].lost))
	return lost, err
}

func (f *mariaDBFlavor) startDump(ctx context.Context, c *Conn, s *Server) error {
	r := f.reader
	delete(f.mismatches, s.UUID)

	// The dump starts after a torn file, or at the Reader's last coordinates, or else at the head of a file.
	offset := uint64(wire.FileStart)
	file, before, err := f.afterTornFile(ctx, c, s)
	if err == nil && before == nil {
		file, offset = r.gtids.location.File, r.gtids.location.Position
		before, err = f.beforePlace(ctx, c, s)
	}
	if err == nil && before == nil {
		offset = wire.FileStart
		file, before, err = f.firstFile(ctx, c, s)
	}
	if err != nil {
		return err
	}

	f.atStartup, f.torn = nil, Place{}
	f.startAfter(before)
	if err := r.prepareDump(c); err != nil {
		return err
	}
	return c.requestDumpAt(r.serverID, file, offset)
}

// startAfter notes the transactions that precede the next event in its server's binlog.
func (f *mariaDBFlavor) startAfter(before *gtid.Set) {
	f.logged = nil
	for g := range before.Ranges() {
		f.logged = append(f.logged, gtid.GTID{UUID: g.UUID, Number: g.Last})
	}
}

// stateAtPlace returns the last GTID of each domain before the Reader's last coordinates, or nil if the server has no
// event there.
func (f *mariaDBFlavor) stateAtPlace(ctx context.Context, c *Conn, s *Server) (*gtid.Set, error) {
	place := f.reader.gtids.location
	if place.Server != s.UUID || place.File == "" || place.Position > math.MaxUint32 {
		return nil, nil
	}
	query := fmt.Sprintf("SELECT BINLOG_GTID_POS(%s, %d)", quoteFileName(place.File), place.Position)
	text, err := c.Query(ctx, firstReadTimeout, mysqlsession.Unlimited(c.GetServerVersion(), query))
	if err != nil || text == "" {
		return nil, err
	}
	state, err := parseMariaDBState(text)
	if err != nil {
		return nil, err
	}
	return f.withoutDeleted(state), nil
}

// endsAtPlace reports whether the server's binlog reaches exactly the position at the Reader's last coordinates.
func (f *mariaDBFlavor) endsAtPlace(ctx context.Context, c *Conn, s *Server, position *gtid.Set) (bool, error) {
	state, err := f.stateAtPlace(ctx, c, s)
	return state != nil && maps.Equal(newestByDomain(state), newestByDomain(position)), err
}

// beforePlace returns the transactions before the Reader's last coordinates, or nil if the dump cannot start there.
func (f *mariaDBFlavor) beforePlace(ctx context.Context, c *Conn, s *Server) (*gtid.Set, error) {
	place, seen := f.reader.gtids.location, f.reader.gtids.seen
	before, err := f.stateAtPlace(ctx, c, s)
	if before == nil || !seen.ContainsSet(before) {
		return nil, err
	}

	// An unread transaction may lie before the coordinates, such as the PREPARE of a pending XA branch.
	newest := newestByDomain(before)
	for g := range gtid.Minus(s.Executed, seen).Ranges() {
		if g.First <= newest[domainOf(g.UUID)].Number {
			return nil, nil
		}
	}

	if between, _, err := c.inspectOffset(ctx, s, place.File, place.Position); !between || err != nil {
		return nil, err
	}
	if maps.Equal(newest, newestByDomain(seen)) { // nothing that was read lies ahead
		before.AddSet(seen)
	}
	return before, nil
}

// firstFile returns the newest file before which everything was read, and the transactions before it.
func (f *mariaDBFlavor) firstFile(ctx context.Context, c *Conn, s *Server) (string, *gtid.Set, error) {
	place, seen := f.reader.gtids.location, f.reader.gtids.seen
	file, _, err := c.newestFileWhere(ctx, func(file string) (bool, error) {
		if place.Server == s.UUID && place.File != "" && binlogNumber(file) > binlogNumber(place.File) {
			return false, nil // the lists do not show a GTID that was used twice
		}
		before, err := f.listBefore(ctx, c, file)
		return err == nil && seen.ContainsSet(before), err
	})
	if err != nil {
		return "", nil, err
	}
	before, err := f.listBefore(ctx, c, file)
	if err == nil && !seen.ContainsSet(before) {
		err = errGTIDsPurged // since the comparison
	}
	return file, before, err
}

// ensureEntry returns the index in logged for a domain and server, and adds an entry if there is none.
func (f *mariaDBFlavor) ensureEntry(u gtid.UUID) int {
	for i := range f.logged {
		if f.logged[i].UUID == u {
			return i
		}
	}
	f.logged = append(f.logged, gtid.GTID{UUID: u})
	return len(f.logged) - 1
}

// handleMariaDBEvent handles the event types that only MariaDB has.
func (r *Reader) handleMariaDBEvent(ev *wire.Event) (*Transaction, error) {
	f, ok := r.flavor.(*mariaDBFlavor)
	if !ok {
		return nil, r.unknownUnlessIgnorable(ev)
	}
	switch ev.Type {
	case event.TypeMariaDBGTID:
		return nil, f.beginTx(ev)
	case event.TypeQueryCompressed:
		return r.handleQuery(ev)
	case event.TypeWriteRowsCompressed, event.TypeUpdateRowsCompressed, event.TypeDeleteRowsCompressed:
		return nil, r.handleRows(ev)
	}
	return nil, ev.Skip()
}

func (f *mariaDBFlavor) beginTx(ev *wire.Event) error {
	r, g := f.reader, &f.reader.current
	if ev.Type != event.TypeMariaDBGTID {
		return r.unexpectedEvent("%s in a binlog of MariaDB", ev.Type)
	}
	head, err := event.ParseMariaDBGTID(ev.ServerID, ev.Body)
	if err != nil {
		return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	if err := r.openTx(ev, head.GTID); err != nil {
		return err
	}
	g.begun = !head.Standalone
	g.originalTime = ev.ServerID == r.dump.server.id

	i := f.ensureEntry(g.gtid.UUID)
	if last := f.logged[i].Number; g.gtid.Number != last+1 {
		if err := f.checkJump(last); err != nil {
			return err
		}
	}
	f.logged[i].Number = max(f.logged[i].Number, g.gtid.Number)
	g.resent = g.resent || head.Unapplied
	return nil
}

// checkJump examines an open transaction whose number does not follow last, the previous number of its server (0 for
// none). A jump forward is normal, because the servers of a domain share one sequence. The position then gains the
// numbers between.
func (f *mariaDBFlavor) checkJump(last int64) error {
	r, id := f.reader, f.reader.current.gtid
	var below, newest int64 // the highest numbers of this server in the position: before id, and of all
	for g := range r.gtids.seen.Ranges() {
		if g.UUID != id.UUID {
			continue
		}
		newest = g.Last
		if g.First < id.Number {
			below = min(g.Last, id.Number-1)
		}
	}

	// The server has used this number, or a higher one, earlier in its binlog.
	if id.Number <= last && newest <= last {
		halt := &SourceError{
			Reason: ReasonGTIDOrder,
			Detail: fmt.Sprintf("transaction %s at %s comes after %s-%d, so a GTID position cannot distinguish it from "+
				"transactions that were already read",
				id, r.coordinates(), id.UUID, last),
		}
		return halt.advise(
			problem.Steps{problem.Run(problem.Fix, "give each server its own server_id, set gtid_strict_mode=ON and run",
				"FLUSH BINARY LOGS;")},
			stepsNewPosition.After("then "))
	}

	f.jumped = gtid.Range{UUID: id.UUID, First: below + 1, Last: id.Number - 1}
	r.current.hasExtraNumbers = f.jumped.First <= f.jumped.Last
	if r.current.resent {
		return nil
	}
	if mismatch := f.mismatchBefore(id, last, below); mismatch != (positionChange{}) {
		f.mismatches[r.dump.server.UUID] = mismatch
		return errPositionNotLogged
	}
	return nil
}

// mismatchBefore compares the number that precedes id in the binlog with the one in the position.
func (f *mariaDBFlavor) mismatchBefore(id gtid.GTID, logged, read int64) (mismatch positionChange) {
	switch {
	case f.followsUnlogged(id, logged):
		if newest := newestByDomain(f.reader.gtids.seen)[domainOf(id.UUID)].Number; newest > 0 && newest+1 < id.Number {
			mismatch.gap = setOf(gtid.Range{UUID: id.UUID, First: newest + 1, Last: id.Number - 1})
		}
	case logged > 0 && read > logged: // the server lost them, and is the primary again
		lost := gtid.Minus(setOf(gtid.Range{UUID: id.UUID, First: logged + 1, Last: read}), f.reader.dump.server.Purged)
		if !lost.IsEmpty() {
			mismatch.lost = lost
		}
	}
	return mismatch
}

func (f *mariaDBFlavor) extraNumbers() gtid.Range { return f.jumped }

// otherEvent halts at an incident after the position, and notes each start of the server.
//
// A MariaDB incident has no GTID that a skip could add to the position. Instead, a skip removes the file name from the
// checkpoint's coordinates, which must lie right before the incident. So when the Reader first meets an incident, it
// only ends the dump, which makes Next return those coordinates. It halts when the next dump meets the incident again.
func (f *mariaDBFlavor) otherEvent(ev *wire.Event) error {
	r, place := f.reader, &f.reader.gtids.location
	switch {
	case ev.Type == event.TypeFormatDescription && r.watched.format.Created != 0: // 0 after a mere rotation
		f.atStartup = slices.Clone(f.logged)
		return nil
	case ev.Type != event.TypeIncident:
		return ev.Skip()
	case r.current.open:
		return r.incidentHalt(ev.Body, r.openGTID(), "")
	case f.beforePosition(), r.isScanner:
		return nil
	case place.File == "" && place.Server == r.dump.server.UUID:
		r.log.Warn("skipping an incident event at the position that the operator set", "at", r.coordinates())
		return nil
	}

	r.dump.pos -= uint64(ev.Size)
	if f.incident == r.coordinates() {
		return r.incidentHalt(ev.Body, "", f.incident)
	}
	f.incident = r.coordinates()
	for g := range r.committed().Ranges() { // a result without ranges would not be stored
		r.pending.add(g)
	}
	r.rowless.nextMayHaveRows = true
	return errors.New("the binlog has an incident event")
}

// beforePosition reports whether the dump has yet to reach a transaction that was read before.
func (f *mariaDBFlavor) beforePosition() bool {
	read := gtid.Minus(f.reader.gtids.seen, f.reader.dump.server.Purged)
	if f.reader.dump.archive != nil { // all of it is purged, so only the file shows which servers it may hold
		for _, g := range f.logged {
			read.AddSet(gtid.Intersect(f.reader.gtids.seen, generatedBy(g.UUID)))
		}
	}
	for _, g := range newestByDomain(read) {
		if i := f.ensureEntry(g.UUID); f.logged[i].Number < g.Number {
			return true
		}
	}
	return false
}

func (f *mariaDBFlavor) review(s *Server) error {
	r := f.reader
	now := &Server{Executed: s.withPredecessors(r.gtids.seen), Purged: f.withoutDeleted(s.Purged)}
	return r.dump.review.review(now, r.gtids.seen, r.dump.file, r.dump.pos)
}
