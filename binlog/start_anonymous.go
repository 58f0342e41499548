package binlog

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
)

// A transaction without a GTID is called anonymous. A dump by GTID starts in the last file that has no unread GTID
// before it, so it silently skips the files from before a switch to GTIDs. A search for a time must not count those
// files, and a Reader that skips them must report a possible loss.

// dumpStart returns the file in which a dump from a position starts.
func (c *Conn) dumpStart(ctx context.Context, position *gtid.Set) (string, error) {
	file, _, err := c.newestFileWhere(ctx, func(file string) (bool, error) {
		before, err := c.previousGTIDs(ctx, file)
		return err == nil && position.ContainsSet(before), err
	})
	return file, err
}

// anonymousUntil returns the time up to which a dump from a position skips anonymous rows, or 0 if it skips none.
// That is the creation time of the file after the last one with such rows. Files without rows do not count, because a
// new server often gets its accounts and tables before its GTIDs.
func (c *Conn) anonymousUntil(ctx context.Context, s *Server, position *gtid.Set) (seconds uint32, _ error) {
	if c.positionKind(s) != gtid.KindMySQL {
		return 0, nil
	}
	start, err := c.dumpStart(ctx, position)
	if err != nil {
		return 0, err
	}
	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return 0, err
	}

	// Go back from the dump's first file. A file that begins with a GTID ends the search.
	for i := slices.IndexFunc(files, func(f binlogFile) bool { return f.name == start }); i > 0; i-- {
		anonymous := false
		for e, err := range c.events(ctx, files[i-1].name, wire.FileStart) {
			if err != nil {
				return 0, err
			}
			switch typ := e[eventType]; {
			case strings.HasPrefix(typ, "Gtid") && !anonymous:
				return 0, nil
			case strings.HasPrefix(typ, "Anonymous"):
				anonymous = true
			case typ == "Table_map", typ == "Transaction_payload", typ == "Xid":
				return c.fileCreated(ctx, s, files[i].name)
			}
		}
	}
	return 0, nil
}

// anonymousBeside reports whether a dump from a position skips the file of the last transaction read, and that file
// also has an anonymous transaction, as it can under gtid_mode=OFF_PERMISSIVE.
func (c *Conn) anonymousBeside(ctx context.Context, s *Server, position *gtid.Set, last gtid.GTID) (bool, error) {
	start, err := c.dumpStart(ctx, position)
	if err != nil {
		return false, err
	}
	before, err := c.previousGTIDs(ctx, start)
	if err != nil || !before.Contains(last) || s.Purged.Contains(last) {
		return false, err
	}

	// The file may be large, so the server is made to search it. A dump that asks only for last starts in that file, and
	// the server ends the dump with an error if it meets an anonymous transaction.
	others := s.Executed.Clone()
	others.Remove(last)
	files := 0
	err = readShortDump(ctx, c.Login(), s, func(c *Conn) error { return c.requestDump(shortDumpID, others) },
		func(ev *wire.Event) bool {
			if ev.Type == event.TypeFormatDescription {
				files++
			}
			return files < 2
		})
	if refused, ok := errors.AsType[*wire.ServerError](err); ok && refused.Code == codeSourceFatal {
		return refused.Says(textAnonymous), nil
	}
	return false, classify(err, s.Address, c.Login().User)
}

// noteGTIDsOff remembers if the server checks have found GTIDs off on the server that was read last. Once the files of
// that period are purged, nothing else shows that GTIDs were off.
func (r *Reader) noteGTIDsOff(s *Server, err error) {
	if e, ok := errors.AsType[*SourceError](err); ok && e.Reason == ReasonGTIDMode && s != nil {
		r.retry.gtidsOff = r.retry.gtidsOff || s.UUID == r.gtids.location.Server
	}
}

// skippedAnonymous returns the possible loss of continuing on a server that had GTIDs off after the last transaction
// that was read, as a restored one may have, or nil.
func (r *Reader) skippedAnonymous(ctx context.Context, c *Conn, s *Server) (*loss.Loss, error) {
	place := r.gtids.location
	if place.Micros == 0 || r.isScanner || c.positionKind(s) != gtid.KindMySQL {
		return nil, nil
	}
	if place.Server == s.UUID && (place.File == "" || !c.hasPurged(ctx, place.File)) {
		return nil, nil // firstUnreadFile halts instead, and a skip of that halt removes the file
	}

	read := time.UnixMicro(place.Micros)
	until, err := c.anonymousUntil(ctx, s, r.gtids.seen)
	sawGTIDsOff := r.retry.gtidsOff && place.Server == s.UUID
	skipped := int64(until) > read.Unix() || sawGTIDsOff
	if err == nil && !skipped {
		skipped, err = c.anonymousBeside(ctx, s, r.gtids.seen, place.Last)
	}

	halt, ok := errors.AsType[*SourceError](err)
	if denied := ok && halt.Reason == ReasonPrivilege; denied || mysqlconn.Refused(err) {
		err = nil // the server will not show its files, so they cannot be checked
	}
	if err != nil {
		return nil, err
	}

	if !skipped {
		return c.archivedAnonymous(ctx, s, place)
	}
	return anonymousLoss(s, read), nil
}

// archivedAnonymous is skippedAnonymous for the archived files after the last purged GTID, which no Reader opens.
func (c *Conn) archivedAnonymous(ctx context.Context, s *Server, place Place) (*loss.Loss, error) {
	if place.Micros == 0 || c.positionKind(s) != gtid.KindMySQL || !s.Purged.Contains(place.Last) {
		return nil, nil
	}
	read := time.UnixMicro(place.Micros)
	a, _, err := c.archiveBefore(ctx, s)
	if err != nil {
		return nil, err
	}
	until := a.anonymousUntil(ctx, &archivedFile{count: s.Purged.Count()})
	if int64(until) <= read.Unix() {
		return nil, nil
	}
	return anonymousLoss(s, read), nil
}

func anonymousLoss(s *Server, read time.Time) *loss.Loss {
	return &loss.Loss{
		Reason: loss.Skipped, From: read,
		Detail: "the server at " + s.Address + " logged transactions without GTIDs, which a dump by GTID leaves out",
	}
}

// hasPurged reports whether the server lists its files, and that one is not among them.
func (c *Conn) hasPurged(ctx context.Context, file string) bool {
	files, err := c.listedBinlogs(ctx)
	return err == nil && !slices.ContainsFunc(files, func(f binlogFile) bool { return f.name == file })
}

// anonymousUntil is Conn.anonymousUntil for the head of an archived file.
func (a *archive) anonymousUntil(ctx context.Context, head *archivedFile) (seconds uint32) {
	next := a.oldest.Created
	for _, f := range a.files {
		if a.kind == gtid.KindMySQL && f.count == head.count && f.hasAnonymousRows(ctx) {
			return next
		}
		next = f.Created
	}
	return 0
}

// hasAnonymousRows reports whether a file has rows, and its first transaction no GTID. A Reader will report any damage.
func (f *archivedFile) hasAnonymousRows(ctx context.Context) (rows bool) {
	anonymous := false
	_, _ = f.walk(ctx, func(ev *wire.Event) bool {
		switch ev.Type {
		case event.TypeGTID, event.TypeGTIDTagged:
			return anonymous
		case event.TypeAnonymousGTID:
			anonymous = true
		case event.TypeTableMap, event.TypeTransactionPayload, event.TypeXID:
			rows = true
		}
		return !rows
	})
	return rows
}
