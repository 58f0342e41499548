package binlog

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
)

// The private constructors that golden_test.go uses.
var (
	GoldenUnusable     = unusable
	GoldenWarningAt    = warningAt
	GoldenUnloggedOn   = func(s *Server, r *servercheck.Report) string { return unloggedOn(s, r, gtid.KindMySQL).detail }
	GoldenArchiveInUse = warningArchive
)

// GoldenHalt is an error that halts the relay.
type GoldenHalt struct {
	Title string
	Err   error
}

// GoldenHalts returns the halts of a Reader that has read some transactions from s, and is in the next one.
func GoldenHalts(s *Server, read, next *gtid.Set, commitMicros int64) []GoldenHalt {
	r := &Reader{opts: Options{SpoolDir: "/var/lib/outbox-relay"}}
	r.dump.conn, r.dump.file, r.dump.pos, r.retry.corrupt = &Conn{new(mysqlconn.Conn)}, "binlog.000042", 81_920, 3
	r.current.open, r.current.commitMicros = true, commitMicros
	r.current.gtid, _ = gtid.Parse(s.UUID.String() + ":5001")
	r.gtids.seen, r.gtids.location.Server = read, gtid.UUID{0x7a, 0x1c}
	primary := new(servercheck.Report)

	copied := purgedError(s, read, next, "")
	r.explainIfCopiedServer(copied, s, primary)
	unrelated := *s
	unrelated.UUID = gtid.UUID{0x9b, 0x2e}
	refusal := func(code uint16, text string) error {
		return classify(&wire.ServerError{Code: code, Text: text}, s.Address, "relay")
	}
	table := &event.Table{Schema: "shop", Name: "outbox", Columns: []event.Column{{Type: event.ColumnLong}}}
	columns := &columnTracker{reader: r}
	const lostEvents = "\x01\x00\x1ferror writing to the binary log"

	halts := []GoldenHalt{
		{"Unread binlogs were purged", purgedError(s, read, next, "")},
		{"The server is a copy", copied},
		{"The server was restored from a backup", divergedError(s, primary, read, read)},
		{"The server is unrelated", divergedError(&unrelated, primary, read, read)},
		{"The binlog was reset", resetError(s, read, "<the evidence>")},
		{"The server is not supported", unsupportedServer(s.Address, "MySQL 5.6.51")},
		{"The user may not read the binlog", refusal(codeNoPrivilege, "Access denied")},
		{"The server ends the dump", refusal(codeSourceFatal, "binlog truncated in the middle of event")},
		{"A transaction has no GTID", refusal(codeSourceFatal, "Cannot replicate anonymous transaction")},
		{"The server reports an incident", r.incidentHalt([]byte(lostEvents), r.openGTID(), "")},
		{"An XA branch is unknown", r.unknownBranch(r.current.gtid, event.XABranch{GTRID: "a"}, "<what happened>")},
		{"The binlog is corrupt", r.unreadableHalt(wire.ErrCorrupt)},
		{"The compression level is too high", r.unreadableHalt(&wire.WindowError{})},
		{"An event is unknown", r.unreadableHalt(event.ErrNewer)},
		{"A transaction does not fit into the spool", r.classifyRead(rowbuf.ErrSpoolFull)},
		{"The spool's disk is full", r.spoolDiskHalt(&fs.PathError{Op: "write", Path: "/var/lib/outbox-relay/spool",
			Err: syscall.ENOSPC})},
		{"The columns are unknown", columns.halt(table, errors.New("<the cause>"), columns.assumeHint(table, nil))},
	}
	for _, halt := range halts {
		r.describeUnread(halt.Err)
		if e, ok := errors.AsType[*SourceError](halt.Err); ok { // a Conn that was never dialed has an empty address
			e.Detail = strings.Replace(e.Detail, "  ", " "+s.Address+" ", 1)
		}
	}
	return halts
}
