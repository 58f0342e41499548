package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// MariaDB has neither gtid_executed nor gtid_purged. This file derives both sets from its GTID state and the headers of
// its files. It also handles the two cases in which the binlog disagrees with that state: a crash has left half a
// transaction in a file (errTornFile), or the server has transactions that it never logged (followsUnlogged).

// readMariaDBState fills in the parts of s that MariaDB has no variables for. In particular, it has no gtid_purged, so
// the list at the head of its oldest binlog takes that place.
func (c *Conn) readMariaDBState(ctx context.Context, s *Server) (err error) {
	_, s.id = s.UUID.Domain()
	if s.mariaDB, err = servercheck.InspectMariaDB(servercheck.On(c.Conn)); err != nil {
		return err
	}
	if s.Executed, s.Purged, err = c.mariaDBExecuted(ctx, queryTimeout); err != nil {
		return err
	}
	if engine := s.mariaDB.BinlogEngine; engine != "" {
		return &SourceError{
			Reason: ReasonUnsupportedServer, Retry: true,
			Detail: fmt.Sprintf("the server at %s keeps its binlog in %s (binlog_storage_engine)", s.Address, engine),
			Steps:  problem.Hint("point source.address at a server that writes plain binlog files, or set source.mode to poll"),
		}
	}

	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return err
	}
	s.oldestFile = files[0].name
	listed, err := c.previousGTIDs(ctx, s.oldestFile)
	if err != nil {
		return err
	}
	if !s.Executed.ContainsSet(listed) { // a purge or a reset may have come in between, so look again
		deleted := absentDomains(listed, s.Executed)
		if s.Executed, s.Purged, err = c.mariaDBExecuted(ctx, queryTimeout); err != nil {
			return err
		}
		s.deleted = absentDomains(deleted, s.Executed)
		listed.Subtract(s.deleted)
	}
	s.Purged.AddSet(listed)
	return nil
}

// mariaDBExecuted returns the server's transactions, and those of them that it has replicated but not logged: from a
// backup, or without log_slave_updates.
func (c *Conn) mariaDBExecuted(ctx context.Context, timeout time.Duration) (executed, unlogged *gtid.Set, err error) {
	// In this order, because a transaction is logged before it counts as replicated.
	rows, err := c.Rows(ctx, timeout, "SELECT @@global.gtid_slave_pos, @@global.log_slave_updates, @@global.server_id")
	if err != nil || len(rows) == 0 {
		return nil, nil, fmt.Errorf("reading gtid_slave_pos: %w", err)
	}
	state, err := c.Query(ctx, timeout, "SELECT @@global.gtid_binlog_state")
	if err != nil {
		return nil, nil, fmt.Errorf("reading gtid_binlog_state: %w", err)
	}
	executed, badState := parseMariaDBState(state)
	replicated, badPosition := parseMariaDBState(rows[0][0])
	if err := errors.Join(badState, badPosition); err != nil {
		return nil, nil, err
	}
	unlogged = new(gtid.Set)
	for g := range gtid.Minus(replicated, executed).Ranges() {
		// With log_slave_updates, only a filter leaves out the latest transactions of a server that has earlier ones.
		_, id := g.UUID.Domain()
		isOwn, logsReplicated := fmt.Sprint(id) == rows[0][2], rows[0][1] != "0"
		mayBeFiltered := logsReplicated && g.First != 1
		if !isOwn && !mayBeFiltered {
			unlogged.AddRange(g)
		}
	}
	executed.AddSet(unlogged)
	return executed, unlogged, nil
}

// parseMariaDBState reads a list of GTIDs from the server, in which sequence number 0 means none.
func parseMariaDBState(text string) (*gtid.Set, error) {
	var parts []string
	for part := range strings.SplitSeq(strings.Trim(text, "[]"), ",") {
		if !strings.HasSuffix(part, "-0") {
			parts = append(parts, part)
		}
	}
	return gtid.ParseSet(strings.Join(parts, ","))
}

func domainOf(u gtid.UUID) uint32 {
	domain, _ := u.Domain()
	return domain
}

// newestByDomain returns the GTID with the highest sequence number in each domain.
func newestByDomain(set *gtid.Set) map[uint32]gtid.GTID {
	newest := map[uint32]gtid.GTID{}
	for g := range set.Ranges() {
		if domain := domainOf(g.UUID); g.Last > newest[domain].Number {
			newest[domain] = gtid.GTID{UUID: g.UUID, Number: g.Last}
		}
	}
	return newest
}

// withPredecessors returns s.Executed, plus the transactions of former primaries that a MariaDB server must have
// although it does not list them. A backup carries only each domain's last GTID. For example, a server that was
// restored at 0-2-150 knows nothing of server 1, but a position's 0-1-100 precedes a transaction that both have.
func (s *Server) withPredecessors(position *gtid.Set) *gtid.Set {
	executed := s.Executed
	if position.Kind() != gtid.KindMariaDB || s.hasLocalGTIDs() { // there they are another node's local transactions
		return executed
	}
	shared, all := newestByDomain(gtid.Intersect(position, executed)), executed.Clone()
	for g := range gtid.Minus(position, executed).Ranges() {
		if g.First == 1 && g.Last < shared[domainOf(g.UUID)].Number {
			all.AddRange(g)
		}
	}
	return all
}

// mariaDBCommitTime returns the number and time of the first transaction that id's server generated from id on. They
// are 0 unless s is that server, because a replica logs its own times.
func mariaDBCommitTime(
	ctx context.Context, l mysqlconn.Login, s *Server, id gtid.GTID,
) (number, micros int64, err error) {
	if !s.generates(id.UUID) {
		return 0, 0, nil
	}
	request := func(c *Conn) error {
		end, err := c.Query(ctx, queryTimeout, "SELECT @@global.gtid_binlog_pos")
		if err != nil {
			return err
		}
		state := []string{fmt.Sprintf("%s-%d", id.UUID, id.Number-1)} // outside strict mode this one need not exist
		for part := range strings.SplitSeq(end, ",") {
			if g, err := gtid.Parse(part); err == nil && domainOf(g.UUID) != domainOf(id.UUID) {
				state = append(state, g.String())
			}
		}
		if _, err := c.Query(ctx, queryTimeout, "SET @slave_connect_state='"+strings.Join(state, ",")+"'"); err != nil {
			return err
		}
		return c.requestDumpAt(shortDumpID, "", wire.FileStart)
	}
	err = readShortDump(ctx, l, s, request, func(ev *wire.Event) bool {
		if ev.Type == event.TypeMariaDBGTID {
			head, err := event.ParseMariaDBGTID(ev.ServerID, ev.Body)
			if err == nil && head.GTID.UUID == id.UUID && head.GTID.Number >= id.Number {
				number, micros = head.GTID.Number, int64(ev.Timestamp)*1e6
			}
		}
		return micros == 0
	})
	var refused *wire.ServerError
	if errors.As(err, &refused) && refused.Code == codeSourceFatal { // what precedes id is purged
		return 0, 0, nil
	}
	return number, micros, err
}

// errTornFile ends a dump at a transaction that MariaDB was writing when it crashed. Its recovery rolls that back and
// uses the GTID again, but leaves the bytes in the file.
var errTornFile = errors.New("the binlog file ends inside a transaction")

// noteTornFile reports whether the server is MariaDB, whose next dump then starts after the current file.
func (r *Reader) noteTornFile() bool {
	f, ok := r.flavor.(*mariaDBFlavor)
	if ok {
		f.torn = Place{Server: r.dump.server.UUID, File: r.dump.file}
	}
	return ok
}

func isTruncation(err error) bool {
	s, ok := errors.AsType[*wire.ServerError](err)
	return ok && s.Code == codeSourceFatal && s.Says("binlog truncated in the middle of event")
}

// afterTornFile returns the file that follows a torn one, and the transactions before it; nil if there is none.
func (f *mariaDBFlavor) afterTornFile(ctx context.Context, c *Conn, s *Server) (string, *gtid.Set, error) {
	if f.torn.Server != s.UUID {
		return "", nil, nil
	}
	file := c.fileAfter(ctx, f.torn.File)
	if file == "" {
		return "", nil, nil
	}
	before, err := f.listBefore(ctx, c, file)
	if err == nil && !f.reader.gtids.seen.ContainsSet(before) {
		missing := gtid.Minus(before, f.reader.gtids.seen)
		err = &SourceError{
			Reason: ReasonServerRefused, Missing: missing, Retry: true,
			Detail: fmt.Sprintf("%s of the server at %s is cut off and is missing %s", f.torn.File, s.Address, missing),
			Steps:  problem.Hint("add a server with intact binlogs to source.address"),
		}
	}
	return file, before, err
}

// unloggedAfter returns the gap that a Reader would find at the first transaction after Options.Start. Only that
// transaction shows that a replica has earlier ones from a backup. Other errors are left to the comparison.
func (c *Conn) unloggedAfter(ctx context.Context, s *Server, o Options) *gtid.Set {
	l, none := c.Login(), new(gtid.Set)
	l.BinlogDir = ""
	search := scanOptions(l, o.Start)
	search.Place = o.Place
	r, err := newScanner(search, scanTargets{})
	if err != nil {
		return none
	}
	defer r.Close()
	_ = r.scan(ctx, s, func(at scanPoint) bool { return at.open && !at.resent })
	if f, ok := r.flavor.(*mariaDBFlavor); ok {
		return cmp.Or(f.mismatches[s.UUID].gap, none)
	}
	return none
}

// followsUnlogged reports whether the numbers before id may be transactions that the server has but did not log: they
// came with a backup, or while it ran without log_slave_updates. Only a restart changes that setting, but nothing is
// known of another replica whose file is read. previous is the last number of id's server in the binlog.
func (f *mariaDBFlavor) followsUnlogged(id gtid.GTID, previous int64) bool {
	var newest int64
	for _, g := range f.logged {
		if domainOf(g.UUID) == domainOf(id.UUID) {
			newest = max(newest, g.Number)
		}
	}
	if d := f.reader.dump.archive; d != nil && newest+1 < id.Number {
		if _, origin := id.UUID.Domain(); d.file.ServerID != origin && d.file.ServerID != f.reader.dump.server.id {
			if newest == 0 || d.file.contents == nil || d.file.contents.sequenceJumps < 2 {
				return true
			}
			f.reader.reportFiltered(d)
			return false
		}
	}
	firstSinceStartup := previous == 0 || slices.Contains(f.atStartup, gtid.GTID{UUID: id.UUID, Number: previous})
	leavesOutNumbers := newest+1 < id.Number && !f.filtered // filters leave out numbers too
	return newest == 0 || firstSinceStartup && leavesOutNumbers && !f.reader.isScanner
}
