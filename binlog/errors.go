package binlog

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// Reason names why a source cannot continue. It is a metric label, so the set is fixed.
type Reason string

const (
	ReasonUnsupportedServer Reason = "unsupported_server"
	ReasonBinlogOff         Reason = "binlog_off"
	ReasonGTIDMode          Reason = "gtid_mode"
	ReasonFormat            Reason = "binlog_format"
	ReasonColumnsUnknown    Reason = "columns_unknown"
	ReasonTableNames        Reason = "table_names"
	ReasonPurged            Reason = "purged"
	ReasonDiverged          Reason = "diverged"
	ReasonUnsent            Reason = "unsent"
	ReasonPrivilege         Reason = "privilege"
	ReasonIncident          Reason = "incident"
	ReasonStatementWrite    Reason = "statement_write"
	ReasonUnknownXA         Reason = "unknown_xa"
	ReasonUnknownEvent      Reason = "unknown_event"
	ReasonCorrupt           Reason = "corrupt"
	ReasonCompression       Reason = "compression"
	ReasonSpoolFull         Reason = "spool_full"
	ReasonServerRefused     Reason = "server_refused"
	ReasonSnapshot          Reason = "snapshot"
	ReasonFiltered          Reason = "filtered"
	ReasonPoll              Reason = "poll"
	ReasonPositionKind      Reason = "position_kind"
	ReasonOtherServer       Reason = "other_server"
	ReasonBinlogReset       Reason = "binlog_reset"
	ReasonGTIDOrder         Reason = "gtid_order"
)

// SourceError is a halt: a condition that stops the relay unless a policy covers it. Steps are a remedy that loses no
// rows. The Reader treats most other errors as transient, and connects again.
type SourceError struct {
	Reason Reason
	GTID   string // the transaction concerned, where there is one
	Detail string
	Steps  problem.Steps
	Err    error
	// Missing are unread transactions that the server cannot deliver; nil if they are unknown. Adding them to the
	// position ends the error and drops their rows.
	Missing *gtid.Set
	// Lost are transactions that were read and that the server lacks, or whose GTIDs it has reused. Removing them from
	// the position ends the error.
	Lost *gtid.Set
	// At is the file and offset of a transaction without a GTID that a Reader skips if its Place has no File.
	At string
	// Retry is set if a server's state caused the error, so that repeating the call is safe and may succeed later.
	Retry bool
	// Unread describes the rows that a skip of this error may leave out. It is nil if the error cannot be skipped, or
	// if a skip of Lost passes nothing unread.
	Unread *loss.Loss
	// Unconfirmed is set if another address is unavailable and may yet be the better one. Show the error and keep
	// retrying, but apply no policy to it.
	Unconfirmed bool
	// Copy is set with ReasonPurged if the position was saved on another server, of which this one may be a copy.
	Copy bool

	writable bool          // the server takes writes, so waiting for another one may be in vain
	unlogged *unloggedRows // what the server leaves out of its binlog, or nil
}

// advise sets Steps, and returns e.
func (e *SourceError) advise(steps ...problem.Steps) *SourceError {
	e.Steps = slices.Concat(steps...)
	return e
}

// Advice implements problem.Adviser.
func (e *SourceError) Advice() problem.Steps { return e.Steps }

func (e *SourceError) Unwrap() error { return e.Err }

func (e *SourceError) Error() string {
	var b strings.Builder
	b.WriteString(e.Detail)
	if e.GTID != "" {
		fmt.Fprintf(&b, " (transaction %s)", e.GTID)
	}
	if e.Err != nil {
		fmt.Fprintf(&b, ": %v", e.Err)
	}
	if len(e.Steps) > 0 {
		fmt.Fprintf(&b, "; %s", e.Steps.Line())
	}
	return b.String()
}

// ErrFenced means that the server ended the dump because another reader of the same name connected. Reconnecting would
// end that reader's dump in turn.
var ErrFenced = errors.New("another relay of this name reads from the source")

const (
	hintNewer     = "upgrade the relay to a release that supports this server version"
	hintAnonymous = "keep the server at gtid_mode=ON; " + hintInsertAgain
	hintDiverged  = "either the server lost these transactions in a failover, or it is the wrong server: " +
		"point source.address at a server that has them, and restart"
)

const (
	codeNoFile      = 29   // EE_FILENOTFOUND
	codeSourceFatal = 1236 // ER_SOURCE_FATAL_ERROR_READING_BINLOG; only the text identifies the cause
	codeSameID      = 4052 // MariaDB's ER_SLAVE_SAME_ID
	codeNoPrivilege = 1227 // ER_SPECIFIC_ACCESS_DENIED_ERROR
)

const textAnonymous = "anonymous transaction"

// grantSteps returns the remedy for missing global privileges.
func grantSteps(privileges, user string) problem.Steps {
	return problem.Steps{
		problem.Run(problem.Fix, "grant the missing privileges with",
			"GRANT "+privileges+" ON *.* TO "+quote.SQL(user)+"@'%';"),
	}
}

// classify turns a server's permanent refusal of a dump into a *SourceError or ErrFenced. It returns other errors
// unchanged.
func classify(err error, address, user string) error {
	var s *wire.ServerError
	if isPermanent(err) || !errors.As(err, &s) {
		return err
	}
	refused := func(reason Reason, what, hint string) *SourceError {
		return &SourceError{
			Reason: reason, Err: s, Detail: "the server at " + address + " " + what, Steps: problem.Hint(hint), Retry: true,
		}
	}
	switch {
	case s.Code == codeNoPrivilege:
		return refused(ReasonPrivilege, fmt.Sprintf("does not let user %q read its binlog", user), "").
			advise(grantSteps("REPLICATION SLAVE, REPLICATION CLIENT", user))
	case s.Code == codeSameID && s.Says("same server_"):
		return ErrFenced
	case s.Code != codeSourceFatal:
		return err
	case s.Says("with the same server_uuid/server_id"):
		return ErrFenced
	case s.Says("purged required binary logs"), s.Says("has purged binary logs containing GTIDs"): // 8.0 and 5.7
		return refused(ReasonPurged, "has purged binlogs that the checkpoint still needs", "").
			advise(gapRemedy(textArchive, new(gtid.Set)), stepsGapTables)
	case s.Says("has more GTIDs than the"):
		e := refused(ReasonDiverged, "is missing transactions that the relay has already read", hintDiverged)
		e.Retry = false // the server is about to reuse these GTIDs
		return e
	case s.Says(textAnonymous):
		e := refused(ReasonGTIDMode, "holds a transaction without GTID in its binlog", hintAnonymous)
		e.Retry = false // a purge would hide it
		return e
	case s.Says("AUTO_POSITION mode"), s.Says("GTID_MODE"):
		return refused(ReasonGTIDMode, "cannot send its binlog by GTID", "switch the server to gtid_mode=ON")
	}
	return refused(ReasonServerRefused, "ended the binlog dump",
		"look for the cause in the server's error log, or add a server with intact binlogs to source.address and restart")
}
