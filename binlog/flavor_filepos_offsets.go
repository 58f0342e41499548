package binlog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
)

// Without GTIDs, a position is the set of binlog bytes that were read. The same file name and offset mean other
// transactions on another server or after a reset, and the server would not notice. So a position also records its
// server and its file's creation time (tieToBinlog), which each connect verifies (hasOffsets).

var errNoBinlog = errors.New("the server lists no binlog")

// binlogState is a server's binlog at one moment.
type binlogState struct {
	files      []binlogFile // not empty
	first, end gtid.GTID    // as offsets
}

func offsetOf(file string, offset uint64) (gtid.GTID, error) {
	at, err := gtid.AtOffset(file, offset)
	if err != nil {
		return at, &SourceError{
			Reason: ReasonUnsupportedServer, Err: err, Detail: "the binlog cannot be read by file and offset",
			Steps: problem.Hint("switch the server to gtid_mode=ON"),
		}
	}
	return at, nil
}

// resumeOffset returns the first byte that is missing from a position, as a GTID whose Tag is the binlog's base name.
// It returns false if the very first byte is missing.
func resumeOffset(position *gtid.Set) (gtid.GTID, bool) {
	for g := range partOf(position, gtid.KindFile).Ranges() {
		if g.First == 1 {
			at := gtid.GTID{UUID: g.UUID, Tag: g.Tag, Number: g.Last + 1}
			_, offset := at.Offset()
			return at.WithOffset(offset), true
		}
	}
	return gtid.GTID{}, false
}

// binlogEnd returns the coordinates up to which the binlog is written.
func (c *Conn) binlogEnd() (file string, offset uint64, err error) {
	rows, err := servercheck.On(c.Conn).Either("SHOW BINARY LOG STATUS", "SHOW MASTER STATUS")
	if err != nil {
		return "", 0, fmt.Errorf("reading the binlog position: %w", err)
	}
	if len(rows) == 0 {
		return "", 0, errNoBinlog
	}
	offset, err = strconv.ParseUint(rows[0]["Position"], 10, 64)
	return rows[0]["File"], offset, err
}

func (c *Conn) endOffset() (gtid.GTID, error) {
	file, offset, err := c.binlogEnd()
	if err != nil {
		return gtid.GTID{}, err
	}
	return offsetOf(file, offset)
}

// readBinlogState sets s.binlog and s.id, unless it has done so before.
func (c *Conn) readBinlogState(ctx context.Context, s *Server) (err error) {
	if s.binlog != nil {
		return nil
	}
	b := &binlogState{}
	if b.end, err = c.endOffset(); err != nil {
		return c.explainDenial(err)
	}
	if b.files, err = c.listedBinlogs(ctx); err != nil {
		return err
	}
	if b.first, err = offsetOf(b.files[0].name, wire.FileStart); err != nil {
		return err
	}
	text, err := c.Query(ctx, queryTimeout, "SELECT @@global.server_id")
	if err != nil {
		return fmt.Errorf("reading server_id: %w", err)
	}
	id, err := strconv.ParseUint(text, 10, 32)
	s.binlog, s.id = b, uint32(id)
	return err
}

// useOffsets makes the sets of s comparable with a position of file offsets. s.binlog must be set.
func (s *Server) useOffsets() {
	s.Executed, s.Purged = s.Executed.Clone(), wire.BytesBefore(s.binlog.first)
	s.Executed.AddSet(wire.BytesBefore(s.binlog.end))
}

// numbered returns the file with that number, if the server has it.
func (b *binlogState) numbered(n uint64) (binlogFile, bool) {
	if i := slices.IndexFunc(b.files, func(f binlogFile) bool { return binlogNumber(f.name) == n }); i >= 0 {
		return b.files[i], true
	}
	return binlogFile{}, false
}

func resetError(s *Server, position *gtid.Set, evidence string) *SourceError {
	halt := &SourceError{
		Reason: ReasonBinlogReset,
		Detail: fmt.Sprintf("the position %s does not belong to the binlog of the server at %s: %s", position, s.Address,
			evidence),
	}
	return halt.advise(problem.Hint("correct the position if you typed it"),
		stepsNewPosition.After("if the binlog was reset or restored, "))
}

// hasOffsets is HasExecuted for a position of file offsets.
func (c *Conn) hasOffsets(ctx context.Context, s *Server, position *gtid.Set) error {
	origin := position.Origin()
	if origin.File != 0 && origin.Server != s.UUID {
		halt := &SourceError{
			Reason: ReasonOtherServer, Retry: true,
			Detail: fmt.Sprintf("the position %s belongs to server %s, but the one at %s is %s",
				position, origin.Server, s.Address, s.UUID),
		}
		return halt.advise(problem.Hint("point source.address at the original server and restart"),
			stepsNewPosition.After("if the original server is gone, "))
	}

	// It is the same server, but a reset would have given the same offsets to other transactions.
	if err := c.readBinlogState(ctx, s); err != nil {
		return err
	}
	if !wire.BytesBefore(s.binlog.end).ContainsSet(partOf(position, gtid.KindFile)) {
		return resetError(s, position, "that ends at "+s.binlog.end.String())
	}
	if newest, kept := s.binlog.numbered(uint64(origin.File)); kept {
		if err := c.checkSameFile(ctx, s, position, newest); err != nil {
			return err
		}
	}

	at, ok := resumeOffset(position)
	file, offset := at.Offset()
	if !ok || at.Number <= s.binlog.first.Number || offset > math.MaxUint32 {
		return nil
	}
	between, _, err := c.inspectOffset(ctx, s, file, offset)
	if err == nil && !between {
		return resetError(s, position, "no transaction starts at "+at.String())
	}
	return err
}

// checkSameFile verifies the newest file that a position has reached.
func (c *Conn) checkSameFile(ctx context.Context, s *Server, position *gtid.Set, file binlogFile) error {
	created, err := c.fileCreated(ctx, s, file.name)
	if err != nil {
		return err
	}
	if created != position.Origin().Created {
		return resetError(s, position, "its "+file.name+" was begun at another time")
	}

	// It is the same file, but a crash may have cut off bytes that were read.
	end, err := offsetOf(file.name, uint64(file.size))
	if err != nil {
		return err
	}
	lost := gtid.Minus(partOf(position, gtid.KindFile), wire.BytesBefore(end))
	for g := range lost.Ranges() {
		if name, _ := (gtid.GTID{Tag: g.Tag, Number: g.Last}).Offset(); name == file.name { // else the rest was skipped
			if next, ok := s.binlog.numbered(binlogNumber(name) + 1); ok { // the server assigns lost GTIDs again
				kept, err := c.previousGTIDs(ctx, next.name)
				if err != nil {
					return err
				}
				lost.AddSet(gtid.Minus(gtid.Minus(partOf(position, gtid.KindMySQL), kept), s.purgedGTIDs))
			}
			halt := &SourceError{
				Reason: ReasonDiverged, Lost: lost, Unread: rewrittenLoss(s),
				Detail: fmt.Sprintf("the server at %s is missing transactions that the relay has already read: %s", s.Address,
					lost),
			}
			return halt.advise(stepsFindUnread.After("the server lost these transactions in a crash (which sync_binlog=1 " +
				"prevents) or in a restore, so rows that the relay had not read may be gone from its binlog too; "))
		}
	}
	return nil
}

// tieToBinlog ties a position of file offsets to the binlog of s. It leaves other positions as they are.
func (c *Conn) tieToBinlog(ctx context.Context, s *Server, position *gtid.Set) error {
	at, ok := resumeOffset(position)
	if !ok || at.Number < s.binlog.first.Number {
		return nil
	}
	file, _ := at.Offset()
	created, err := c.fileCreated(ctx, s, file)
	if err == nil {
		position.AddRange(gtid.Origin{Server: s.UUID, File: uint32(binlogNumber(file)), Created: created}.Range())
	}
	return err
}
