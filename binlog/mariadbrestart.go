package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
)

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
	if err == nil && !f.r.gtids.seen.ContainsSet(before) {
		missing := gtid.Minus(before, f.r.gtids.seen)
		err = &SourceError{
			Reason: ReasonServerRefused, Missing: missing, Retry: true,
			Detail: fmt.Sprintf("%s of the server at %s is cut off and lacks %s", f.torn.File, s.Address, missing),
			Hint:   "add a server with intact binlogs to source.address",
		}
	}
	return file, before, err
}

// unloggedAfter returns the gap that a Reader would find at the first transaction after Options.Start. Only that
// transaction shows that a replica has earlier ones from a backup. Other errors are left to the comparison.
func (c *Conn) unloggedAfter(ctx context.Context, s *Server, o Options) *gtid.Set {
	l, none := c.login(), new(gtid.Set)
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
	if d := f.r.dump.archive; d != nil && newest+1 < id.Number {
		if _, origin := id.UUID.Domain(); d.file.ServerID != origin && d.file.ServerID != f.r.dump.server.id {
			if newest == 0 || d.file.contents == nil || d.file.contents.jumps < 2 {
				return true
			}
			f.r.loseFiltered(d)
			return false
		}
	}
	firstSinceStartup := previous == 0 || slices.Contains(f.atStartup, gtid.GTID{UUID: id.UUID, Number: previous})
	return newest == 0 || firstSinceStartup && newest+1 < id.Number && !f.filtered && !f.r.searching
}
