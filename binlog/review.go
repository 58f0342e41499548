package binlog

import (
	"errors"

	"outbox-relay/binlog/gtid"
)

// dumpReview compares the GTID sets from the periodic checks with what a dump has delivered. A running dump reports
// neither SET GLOBAL gtid_purged nor a reset of the binlog.
//
// An unread purged transaction proves nothing yet: it may be waiting in the socket, and ending the dump would lose it.
// So a server state counts only once the dump has moved past it or has run dry.
type dumpReview struct {
	previous *Server // state at the last review
	awaited  *Server // the oldest state that the dump has not delivered in full
	file     string  // coordinates at the last review
	pos      uint64
	dry      int // consecutive reviews in which the dump did not move while the sets differed
}

const dryReviewsToReconnect = 2

var (
	errGTIDsReset   = errors.New("the server's gtid_executed has shrunk")
	errGTIDsPurged  = errors.New("the server's gtid_purged has transactions that were not read")
	errDumpMismatch = errors.New("the dump is idle, but the server's gtid_executed differs from what was read")
)

// review returns an error if the dump should end, so that the next connect compares the position with the server.
func (v *dumpReview) review(s *Server, read *gtid.Set, file string, pos uint64) error {
	if !s.Executed.ContainsSet(v.previous.Executed) {
		return errGTIDsReset
	}
	if v.awaited == nil || read.ContainsSet(v.awaited.Executed) {
		v.awaited = s
	}
	if !v.awaited.Executed.ContainsSet(read) && !read.ContainsSet(v.awaited.Purged) {
		return errGTIDsPurged
	}
	v.dry++
	if file != v.file || pos != v.pos || read.Equal(s.Executed) {
		v.dry = 0
	}
	v.previous = s
	v.file = file
	v.pos = pos
	if v.dry >= dryReviewsToReconnect {
		return errDumpMismatch
	}
	return nil
}

// reviewDump exchanges state with the monitor after each of its checks.
func (r *Reader) reviewDump() {
	d := &r.dump
	d.monitor.position.Store(r.gtids.seen.Clone())
	r.health.noteLogged(&r.watched)
	if err := r.flavor.review(d.monitor.latest.Swap(nil)); err != nil {
		r.disconnect(err)
	}
}
